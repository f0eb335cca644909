//! Bounded mailboxes: a message needs a slot, and the number of slots is limited.
//!
//! ractor's mailboxes have no bound: five million messages to a slow actor are accepted without an error. So each
//! message here occupies a slot, which is released when the handler has finished. A
//! [`BoundedRef`] outlives the actor behind it: the supervisor points it at the next incarnation after a restart.
//! It does not retry. Messages queued in an actor that crashed are dropped, and their slots released.

use std::fmt;
use std::sync::Arc;

use arc_swap::ArcSwapOption;
use ractor::{ActorCell, ActorId, ActorRef};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A stable handle to one supervised actor: cheap to clone, valid across restarts, bounded.
pub struct BoundedRef<M> {
    mailbox: Arc<Mailbox<M>>,
}

/// The slots of a mailbox, and the current incarnation of its actor. Aligned, so that senders can read it while others
/// change its reference count.
#[repr(align(128))]
struct Mailbox<M> {
    actor: ArcSwapOption<ActorRef<Admitted<M>>>,
    places: Arc<Semaphore>,
    capacity: usize,
    reserve: Arc<Semaphore>,
    reserved: usize,
}

/// A message as the actor receives it. Its slot is occupied until the [`Occupied`] half is dropped.
///
/// An actor behind a [`BoundedRef<M>`] has `type Msg = Admitted<M>`.
#[derive(Debug)]
pub struct Admitted<M> {
    message: M,
    occupied: Occupied,
}

impl<M> Admitted<M> {
    /// The message, and the slot that it occupies. Keep the second until the handler returns.
    pub fn into_parts(self) -> (M, Occupied) {
        (self.message, self.occupied)
    }

    fn new(message: M, permit: OwnedSemaphorePermit) -> Self {
        let occupied = Occupied {
            _permit: Some(permit),
        };
        Self { message, occupied }
    }

    /// Without a slot: for messages that only wake an actor, and whose number is bounded.
    pub(super) fn unmetered(message: M) -> Self {
        let occupied = Occupied { _permit: None };
        Self { message, occupied }
    }
}

/// The slot that a message occupies; it is released when this is dropped.
#[derive(Debug)]
#[must_use = "the slot is released as soon as this is dropped: bind it until the handler returns"]
pub struct Occupied {
    _permit: Option<OwnedSemaphorePermit>,
}

/// A reserved slot in a mailbox, for a message to be sent later. Dropping it releases the slot.
#[must_use = "a reserved slot is released when dropped"]
pub struct MailboxSlot<M> {
    mailbox: Arc<Mailbox<M>>,
    permit: OwnedSemaphorePermit,
}

/// The message was not accepted; the error contains it.
#[derive(thiserror::Error)]
pub enum TrySendError<M> {
    /// All slots are occupied. The caller answers `busy`; it does not wait.
    #[error("the mailbox is full")]
    Full(M),
    /// The actor has ended, or is restarting.
    #[error("the actor is not running")]
    Gone(M),
}

impl<M> TrySendError<M> {
    /// The message that was not accepted.
    pub fn into_message(self) -> M {
        match self {
            Self::Full(message) | Self::Gone(message) => message,
        }
    }
}

/// The actor is not running. The error contains the message; its slot is released.
#[derive(thiserror::Error)]
#[error("the actor is not running")]
pub struct Gone<M>(
    /// The message that was not accepted.
    pub M,
);

/// All slots of the mailbox are occupied.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the mailbox is full")]
pub struct Full;

impl<M: Send + 'static> BoundedRef<M> {
    /// A handle with `capacity` slots for messages, and `reserved` more that only
    /// [`try_send_control`](Self::try_send_control) may use. It has no actor until a supervisor starts one.
    pub fn new(capacity: usize, reserved: usize) -> Self {
        let mailbox = Mailbox {
            actor: ArcSwapOption::empty(),
            places: Arc::new(Semaphore::new(capacity)),
            capacity,
            reserve: Arc::new(Semaphore::new(reserved)),
            reserved,
        };
        Self {
            mailbox: Arc::new(mailbox),
        }
    }

    /// Sends `message` without waiting.
    ///
    /// # Errors
    /// [`TrySendError::Full`] without a free slot, [`TrySendError::Gone`] without an actor. Nothing was queued.
    pub fn try_send(&self, message: M) -> Result<(), TrySendError<M>> {
        match self.try_admit() {
            Ok(place) => place
                .send(message)
                .map_err(|Gone(message)| TrySendError::Gone(message)),
            Err(Full) => Err(TrySendError::Full(message)),
        }
    }

    /// As [`try_send`](Self::try_send), but takes a reserved slot, and another one only if all those are occupied.
    ///
    /// Only for control messages of the runtime, whose number is bounded; never for messages that a tenant can cause.
    ///
    /// # Errors
    /// As [`try_send`](Self::try_send), if all slots of both kinds are occupied.
    pub fn try_send_control(&self, message: M) -> Result<(), TrySendError<M>> {
        let permit = Arc::clone(&self.mailbox.reserve)
            .try_acquire_owned()
            .or_else(|_| Arc::clone(&self.mailbox.places).try_acquire_owned());
        match permit {
            Ok(permit) => self
                .mailbox
                .send(Admitted::new(message, permit))
                .map_err(|Gone(message)| TrySendError::Gone(message)),
            Err(_) => Err(TrySendError::Full(message)),
        }
    }

    /// Reserves a slot for a message to be sent later.
    ///
    /// # Errors
    /// [`Full`] if all slots are occupied.
    pub fn try_admit(&self) -> Result<MailboxSlot<M>, Full> {
        let permit = Arc::clone(&self.mailbox.places)
            .try_acquire_owned()
            .map_err(|_closed_or_empty| Full)?;
        Ok(self.place(permit))
    }

    /// Waits for a slot. Only for senders that may be slowed down, never on the data path.
    ///
    /// # Cancel safety
    /// Safe: dropping the future only loses the position in the queue.
    pub async fn admit(&self) -> MailboxSlot<M> {
        let permit = Arc::clone(&self.mailbox.places)
            .acquire_owned()
            .await
            .expect("this module never closes the semaphore");
        self.place(permit)
    }

    /// Messages queued or being handled, including those in reserved slots.
    pub fn queued(&self) -> usize {
        self.mailbox.queued()
    }

    /// As [`Self::queued`], without the control messages, except that it is 0 only for an idle actor.
    pub fn occupied(&self) -> usize {
        self.mailbox.occupied().max(self.queued().min(1))
    }

    /// Slots for messages, without the reserved ones.
    pub fn capacity(&self) -> usize {
        self.mailbox.capacity
    }

    /// Whether the actor is running.
    pub fn is_running(&self) -> bool {
        let actor = self.mailbox.actor.load();
        actor
            .as_ref()
            .is_some_and(|actor| ractor::ACTIVE_STATES.contains(&actor.get_status()))
    }

    /// Whether the actor is running, and still this incarnation.
    pub(crate) fn is_running_as(&self, incarnation: ActorId) -> bool {
        let actor = self.mailbox.actor.load();
        actor.as_ref().is_some_and(|actor| {
            actor.get_id() == incarnation && ractor::ACTIVE_STATES.contains(&actor.get_status())
        })
    }

    /// The id of the current incarnation; `None` during a restart.
    pub(crate) fn incarnation(&self) -> Option<ActorId> {
        self.mailbox
            .actor
            .load()
            .as_ref()
            .map(|actor| actor.get_id())
    }

    /// Sends a message without a slot: see [`Admitted::unmetered`].
    pub(crate) fn send_unmetered(&self, message: M) -> Result<(), Gone<M>> {
        self.mailbox.send(Admitted::unmetered(message))
    }

    /// The actor behind the handle, for its supervisor.
    pub(super) fn cell(&self) -> Option<ActorCell> {
        let actor = self.mailbox.actor.load();
        actor.as_ref().map(|actor| actor.get_cell())
    }

    /// Points the handle at the actor's next incarnation.
    pub(crate) fn attach(&self, actor: ActorRef<Admitted<M>>) {
        self.mailbox.actor.store(Some(Arc::new(actor)));
    }

    /// The mailbox as the supervisor and the status table see it.
    pub(super) fn port(&self) -> Arc<dyn Port> {
        Arc::clone(&self.mailbox) as Arc<dyn Port>
    }

    fn place(&self, permit: OwnedSemaphorePermit) -> MailboxSlot<M> {
        MailboxSlot {
            mailbox: Arc::clone(&self.mailbox),
            permit,
        }
    }
}

impl<M: Send + 'static> MailboxSlot<M> {
    /// `message` with this slot, for a caller that handles it in place of the actor.
    pub(crate) fn admitted(self, message: M) -> Admitted<M> {
        Admitted::new(message, self.permit)
    }

    /// Sends `message` to the mailbox of this slot.
    ///
    /// # Errors
    /// [`Gone`] if the actor is not running; the slot is released.
    pub fn send(self, message: M) -> Result<(), Gone<M>> {
        self.mailbox.send(Admitted::new(message, self.permit))
    }
}

impl<M: Send + 'static> Mailbox<M> {
    fn occupied(&self) -> usize {
        self.capacity
            .saturating_sub(self.places.available_permits())
    }

    fn send(&self, admitted: Admitted<M>) -> Result<(), Gone<M>> {
        let actor = self.actor.load();
        let Some(actor) = actor.as_ref() else {
            return Err(Gone(admitted.message));
        };
        match actor.send_message(admitted) {
            Ok(()) => Ok(()),
            Err(ractor::MessagingErr::SendErr(admitted)) => Err(Gone(admitted.message)),
            // The other two variants belong to untyped and remote references; `ActorRef<Admitted<M>>` is neither.
            Err(ractor::MessagingErr::ChannelClosed | ractor::MessagingErr::InvalidActorType) => {
                unreachable!("a typed local reference returns the message")
            }
        }
    }
}

/// A mailbox without its message type, for supervisors.
pub(super) trait Port: Send + Sync {
    /// Messages queued or being handled.
    fn queued(&self) -> usize;
    /// Slots, without the reserved ones.
    fn capacity(&self) -> usize;
    /// Drops the reference to the actor, so that handles do not keep a dead actor in memory.
    fn detach(&self);
}

impl<M: Send + 'static> Port for Mailbox<M> {
    fn queued(&self) -> usize {
        self.occupied()
            + self
                .reserved
                .saturating_sub(self.reserve.available_permits())
    }

    fn capacity(&self) -> usize {
        self.capacity
    }

    fn detach(&self) {
        self.actor.store(None);
    }
}

impl<M> Clone for BoundedRef<M> {
    fn clone(&self) -> Self {
        Self {
            mailbox: Arc::clone(&self.mailbox),
        }
    }
}

impl<M> fmt::Debug for BoundedRef<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BoundedRef")
            .field("capacity", &self.mailbox.capacity)
            .field("free", &self.mailbox.places.available_permits())
            .finish_non_exhaustive()
    }
}

impl<M> fmt::Debug for MailboxSlot<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Place(..)")
    }
}

// By hand and without the message: it may hold a tenant's payload, and `M` need not be `Debug`.
impl<M> fmt::Debug for TrySendError<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Full(_) => "Full(..)",
            Self::Gone(_) => "Gone(..)",
        })
    }
}

impl<M> fmt::Debug for Gone<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Gone(..)")
    }
}
