//! Congestion control that lets the last packet of a connection pass. The mesh and the gateway of remote agents both use it.
//!
//! quinn 0.11 counts a CONNECTION_CLOSE against the congestion window if stream data is still waiting, although RFC 9002,
//! section 2, exempts that frame. A closed connection reads no more acknowledgements, so a full window never opens, and the
//! peer learns neither the end nor its reason (<https://github.com/quinn-rs/quinn/issues/2785>). [`close`] therefore lifts the
//! window. This file can go with a release of quinn that has the fix; its test shows whether one has.

use std::{
    any::Any,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Instant,
};

use quinn::{
    Connection, VarInt,
    congestion::{Controller, ControllerFactory, ControllerMetrics, CubicConfig},
};
use quinn_proto::RttEstimator;

/// Larger than all bytes in flight, and large enough to turn off quinn's pacing, which ends above `u32::MAX`.
const UNLIMITED_BYTES: u64 = 1 << 40;

/// CUBIC with this first window, for connections that [`close`] ends.
#[must_use]
pub fn controller(initial_window_bytes: u64) -> Arc<dyn ControllerFactory + Send + Sync> {
    let mut cubic = CubicConfig::default();
    cubic.initial_window(initial_window_bytes);
    Arc::new(Factory(Arc::new(cubic)))
}

/// Closes a connection, and sends the peer the code and the reason even if the congestion window is full.
pub fn close(connection: &Connection, code: u32, reason: &str) {
    let close = || connection.close(VarInt::from_u32(code), reason.as_bytes());
    // First, so that the lifted window releases no stream data.
    close();
    if let Ok(controller) = connection
        .congestion_state()
        .into_any()
        .downcast::<Liftable>()
    {
        controller.is_lifted.store(true, Ordering::Release);
        // Wakes the connection's task, which may have found the window full in between.
        close();
    }
}

struct Factory(Arc<CubicConfig>);

impl ControllerFactory for Factory {
    fn build(self: Arc<Self>, now: Instant, current_mtu: u16) -> Box<dyn Controller> {
        Box::new(Liftable {
            cubic: Arc::clone(&self.0).build(now, current_mtu),
            is_lifted: Arc::default(),
        })
    }
}

struct Liftable {
    cubic: Box<dyn Controller>,
    /// Shared with clones, because quinn gives out only a clone of a connection's controller.
    is_lifted: Arc<AtomicBool>,
}

impl Controller for Liftable {
    fn window(&self) -> u64 {
        if self.is_lifted.load(Ordering::Acquire) {
            UNLIMITED_BYTES
        } else {
            self.cubic.window()
        }
    }

    fn clone_box(&self) -> Box<dyn Controller> {
        Box::new(Self {
            cubic: self.cubic.clone_box(),
            is_lifted: Arc::clone(&self.is_lifted),
        })
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any> {
        self
    }

    fn on_sent(&mut self, now: Instant, bytes: u64, last_packet: u64) {
        self.cubic.on_sent(now, bytes, last_packet);
    }

    fn on_ack(
        &mut self,
        now: Instant,
        sent: Instant,
        bytes: u64,
        is_app_limited: bool,
        rtt: &RttEstimator,
    ) {
        self.cubic.on_ack(now, sent, bytes, is_app_limited, rtt);
    }

    fn on_end_acks(
        &mut self,
        now: Instant,
        in_flight: u64,
        is_app_limited: bool,
        largest: Option<u64>,
    ) {
        self.cubic
            .on_end_acks(now, in_flight, is_app_limited, largest);
    }

    fn on_congestion_event(
        &mut self,
        now: Instant,
        sent: Instant,
        is_persistent: bool,
        lost_bytes: u64,
    ) {
        self.cubic
            .on_congestion_event(now, sent, is_persistent, lost_bytes);
    }

    fn on_mtu_update(&mut self, mtu: u16) {
        self.cubic.on_mtu_update(mtu);
    }

    fn metrics(&self) -> ControllerMetrics {
        self.cubic.metrics()
    }

    fn initial_window(&self) -> u64 {
        self.cubic.initial_window()
    }
}
