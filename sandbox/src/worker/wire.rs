//! The encoding between a node and its workers. Both are the same binary, so it has no versions.
//!
//! SECURITY: a worker may send any bytes. Decoding allocates nothing for a length before its bytes are there, and lists have a limit
//! for each type, because an element takes more memory than bytes.

use std::time::Duration;

pub(super) trait Wire: Sized {
    /// The longest list of these values: `outgoing_messages`, and a page of keys, are at most 1,000.
    const LIST_MAX: usize = 4_096;

    fn put(&self, out: &mut Vec<u8>);

    /// Decodes a value from the start of `bytes`, and leaves the rest.
    fn take(bytes: &mut &[u8]) -> Option<Self>;

    fn put_list(list: &[Self], out: &mut Vec<u8>) {
        list.iter().for_each(|one| one.put(out));
    }

    fn take_list(count: usize, bytes: &mut &[u8]) -> Option<Vec<Self>> {
        (count <= Self::LIST_MAX).then_some(())?;
        (0..count).map(|_| Self::take(bytes)).collect()
    }
}

/// Appends a value with its length.
pub(super) fn put_frame(value: &impl Wire, out: &mut Vec<u8>) {
    let start = out.len();
    out.extend([0; 4]);
    value.put(out);
    let length = u32::try_from(out.len() - start - 4).unwrap_or(u32::MAX);
    if let Some(place) = out.get_mut(start..start + 4) {
        place.copy_from_slice(&length.to_le_bytes());
    }
}

/// The value of a frame without its length.
pub(super) fn decode<T: Wire>(mut frame: &[u8]) -> std::io::Result<T> {
    let value = T::take(&mut frame).filter(|_| frame.is_empty());
    value.ok_or_else(|| std::io::Error::other("a frame is malformed"))
}

impl Wire for u8 {
    fn put(&self, out: &mut Vec<u8>) {
        out.push(*self);
    }

    fn take(bytes: &mut &[u8]) -> Option<Self> {
        bytes.split_off_first().copied()
    }

    fn put_list(list: &[Self], out: &mut Vec<u8>) {
        out.extend_from_slice(list);
    }

    fn take_list(count: usize, bytes: &mut &[u8]) -> Option<Vec<Self>> {
        bytes.split_off(..count).map(<[Self]>::to_vec)
    }
}

impl Wire for u64 {
    fn put(&self, out: &mut Vec<u8>) {
        out.extend(self.to_le_bytes());
    }

    fn take(bytes: &mut &[u8]) -> Option<Self> {
        Some(Self::from_le_bytes(bytes.split_off(..8)?.try_into().ok()?))
    }
}

/// Implements [`Wire`] for a type by its conversions to and from another.
macro_rules! wire_as {
    ($($type:ty as $other:ty, $to:expr, $from:expr;)*) => {$(
        impl Wire for $type {
            fn put(&self, out: &mut Vec<u8>) {
                let to: fn(&Self) -> $other = $to;
                to(self).put(out);
            }

            fn take(bytes: &mut &[u8]) -> Option<Self> {
                <$other>::take(bytes).and_then($from)
            }
        }
    )*};
}
pub(super) use wire_as;

wire_as! {
    bool as u8, |flag| u8::from(*flag), |byte| (byte < 2).then_some(byte == 1);
    u16 as u64, |number| u64::from(*number), |number| number.try_into().ok();
    f64 as u64, |number| number.to_bits(), |bits| Some(Self::from_bits(bits));
    u32 as u64, |number| u64::from(*number), |number| number.try_into().ok();
    usize as u64, |number| *number as u64, |number| number.try_into().ok();
    Duration as u64, |time| time.as_nanos().try_into().unwrap_or(u64::MAX), |nanos| Some(Self::from_nanos(nanos));
}

impl Wire for () {
    fn put(&self, _out: &mut Vec<u8>) {}

    fn take(_bytes: &mut &[u8]) -> Option<Self> {
        Some(())
    }
}

impl Wire for String {
    fn put(&self, out: &mut Vec<u8>) {
        self.len().put(out);
        out.extend_from_slice(self.as_bytes());
    }

    fn take(bytes: &mut &[u8]) -> Option<Self> {
        Self::from_utf8(Vec::take(bytes)?).ok()
    }
}

impl<T: Wire> Wire for Vec<T> {
    fn put(&self, out: &mut Vec<u8>) {
        self.len().put(out);
        T::put_list(self, out);
    }

    fn take(bytes: &mut &[u8]) -> Option<Self> {
        T::take_list(usize::take(bytes)?, bytes)
    }
}

impl<T: Wire> Wire for Box<T> {
    fn put(&self, out: &mut Vec<u8>) {
        T::put(self, out);
    }

    fn take(bytes: &mut &[u8]) -> Option<Self> {
        T::take(bytes).map(Self::new)
    }
}

impl<T: Wire> Wire for Option<T> {
    fn put(&self, out: &mut Vec<u8>) {
        self.is_some().put(out);
        self.iter().for_each(|value| value.put(out));
    }

    fn take(bytes: &mut &[u8]) -> Option<Self> {
        if bool::take(bytes)? {
            T::take(bytes).map(Some)
        } else {
            Some(None)
        }
    }
}

impl<T: Wire, E: Wire> Wire for Result<T, E> {
    fn put(&self, out: &mut Vec<u8>) {
        self.is_ok().put(out);
        match self {
            Ok(value) => value.put(out),
            Err(error) => error.put(out),
        }
    }

    fn take(bytes: &mut &[u8]) -> Option<Self> {
        if bool::take(bytes)? {
            T::take(bytes).map(Ok)
        } else {
            E::take(bytes).map(Err)
        }
    }
}

impl<A: Wire, B: Wire> Wire for (A, B) {
    /// Pairs are keys with their values, and a reaction can write one with each host call.
    const LIST_MAX: usize = 1_000_000;

    fn put(&self, out: &mut Vec<u8>) {
        self.0.put(out);
        self.1.put(out);
    }

    fn take(bytes: &mut &[u8]) -> Option<Self> {
        Some((A::take(bytes)?, B::take(bytes)?))
    }
}

/// Implements [`Wire`] for structs by their fields.
macro_rules! wire_struct {
    ($($type:ty { $($field:ident),* })*) => {$(
        impl Wire for $type {
            fn put(&self, out: &mut Vec<u8>) {
                $(self.$field.put(out);)*
            }

            fn take(bytes: &mut &[u8]) -> Option<Self> {
                Some(Self { $($field: Wire::take(bytes)?),* })
            }
        }
    )*};
}
pub(super) use wire_struct;

/// Implements [`Wire`] for an enum by a number for each variant, and its fields.
macro_rules! wire_enum {
    ($type:ty { $($tag:literal $variant:ident $(($($item:ident),*))? $({$($field:ident),*})?,)* }) => {
        impl Wire for $type {
            fn put(&self, out: &mut Vec<u8>) {
                match self {$(
                    Self::$variant $(($($item),*))? $({$($field),*})? => {
                        out.push($tag);
                        $($($item.put(out);)*)?
                        $($($field.put(out);)*)?
                    }
                )*}
            }

            fn take(bytes: &mut &[u8]) -> Option<Self> {
                match u8::take(bytes)? {
                    $($tag => {
                        $($(let $item = Wire::take(bytes)?;)*)?
                        $($(let $field = Wire::take(bytes)?;)*)?
                        Some(Self::$variant $(($($item),*))? $({$($field),*})?)
                    })*
                    _ => None,
                }
            }
        }
    };
}
pub(super) use wire_enum;
