//! JSON encodings that lose nothing. serde_json alone writes NaN and infinity as `null`.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde::ser::{self, Error, Serialize, Serializer};

/// The largest integer that every JSON reader holds exactly: 2^53 - 1.
const SAFE_INTEGER_MAX: u128 = (1 << 53) - 1;

/// Serializes as its value does, and rejects NaN and infinity.
#[derive(Clone, Copy, Debug)]
pub struct Lossless<T>(pub T);

/// Serializes as portable JSON: integers beyond ±(2^53 − 1) become strings, byte strings become
/// base64, and NaN and infinity are rejected.
#[derive(Clone, Copy, Debug)]
pub struct Portable<T>(pub T);

impl<T: Serialize> Serialize for Lossless<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Checked::<_, false>(&self.0).serialize(serializer)
    }
}

impl<T: Serialize> Serialize for Portable<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Checked::<_, true>(&self.0).serialize(serializer)
    }
}

/// A value that is serialized through a [`Checker`].
struct Checked<'a, T: ?Sized, const PORTABLE: bool>(&'a T);

impl<T: Serialize + ?Sized, const PORTABLE: bool> Serialize for Checked<'_, T, PORTABLE> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.serialize(Checker::<_, PORTABLE>(serializer))
    }
}

/// Wraps a serializer, or the state of one of its compound values.
struct Checker<S, const PORTABLE: bool>(S);

macro_rules! forward {
    ($($method:ident($($name:ident: $type:ty),*);)*) => {$(
        fn $method(self, $($name: $type),*) -> Result<S::Ok, S::Error> {
            self.0.$method($($name),*)
        }
    )*};
}

macro_rules! integers {
    ($($method:ident($type:ty);)*) => {$(
        fn $method(self, value: $type) -> Result<S::Ok, S::Error> {
            match PORTABLE && u128::from(value.abs_diff(0)) > SAFE_INTEGER_MAX {
                true => self.0.collect_str(&value),
                false => self.0.$method(value),
            }
        }
    )*};
}

macro_rules! floats {
    ($($method:ident($type:ty);)*) => {$(
        fn $method(self, value: $type) -> Result<S::Ok, S::Error> {
            match value.is_finite() {
                true => self.0.$method(value),
                false => Err(S::Error::custom(format_args!(
                    "JSON cannot represent {value}. Hint: send None or a string instead"
                ))),
            }
        }
    )*};
}

macro_rules! nested {
    ($($method:ident($($name:ident: $type:ty),*);)*) => {$(
        fn $method<T: Serialize + ?Sized>(
            self, $($name: $type,)* value: &T
        ) -> Result<S::Ok, S::Error> {
            self.0.$method($($name,)* &Checked::<_, PORTABLE>(value))
        }
    )*};
}

macro_rules! compounds {
    ($($state:ident = $method:ident($($name:ident: $type:ty),*);)*) => {$(
        type $state = Checker<S::$state, PORTABLE>;

        fn $method(self, $($name: $type),*) -> Result<Self::$state, S::Error> {
            self.0.$method($($name),*).map(Checker)
        }
    )*};
}

type Name = &'static str;

impl<S: Serializer, const PORTABLE: bool> Serializer for Checker<S, PORTABLE> {
    type Ok = S::Ok;
    type Error = S::Error;

    forward! {
        serialize_bool(value: bool);
        serialize_i8(value: i8);
        serialize_i16(value: i16);
        serialize_i32(value: i32);
        serialize_u8(value: u8);
        serialize_u16(value: u16);
        serialize_u32(value: u32);
        serialize_char(value: char);
        serialize_str(value: &str);
        serialize_none();
        serialize_unit();
        serialize_unit_struct(name: Name);
        serialize_unit_variant(name: Name, index: u32, variant: Name);
    }

    integers! {
        serialize_i64(i64);
        serialize_u64(u64);
        serialize_i128(i128);
        serialize_u128(u128);
    }

    floats! {
        serialize_f32(f32);
        serialize_f64(f64);
    }

    nested! {
        serialize_some();
        serialize_newtype_struct(name: Name);
        serialize_newtype_variant(name: Name, index: u32, variant: Name);
    }

    compounds! {
        SerializeSeq = serialize_seq(len: Option<usize>);
        SerializeTuple = serialize_tuple(len: usize);
        SerializeTupleStruct = serialize_tuple_struct(name: Name, len: usize);
        SerializeTupleVariant = serialize_tuple_variant(name: Name, index: u32, variant: Name, len: usize);
        SerializeMap = serialize_map(len: Option<usize>);
        SerializeStruct = serialize_struct(name: Name, len: usize);
        SerializeStructVariant = serialize_struct_variant(name: Name, index: u32, variant: Name, len: usize);
    }

    fn serialize_bytes(self, value: &[u8]) -> Result<S::Ok, S::Error> {
        match PORTABLE {
            true => self.0.serialize_str(&BASE64.encode(value)),
            false => self.0.serialize_bytes(value),
        }
    }

    fn is_human_readable(&self) -> bool {
        self.0.is_human_readable()
    }
}

macro_rules! states {
    ($($state:ident { $($method:ident($($name:ident: $type:ty),*);)* })*) => {$(
        impl<S: ser::$state, const PORTABLE: bool> ser::$state for Checker<S, PORTABLE> {
            type Ok = S::Ok;
            type Error = S::Error;

            $(fn $method<T: Serialize + ?Sized>(
                &mut self, $($name: $type,)* value: &T
            ) -> Result<(), S::Error> {
                self.0.$method($($name,)* &Checked::<_, PORTABLE>(value))
            })*

            fn end(self) -> Result<S::Ok, S::Error> {
                self.0.end()
            }
        }
    )*};
}

states! {
    SerializeSeq { serialize_element(); }
    SerializeTuple { serialize_element(); }
    SerializeTupleStruct { serialize_field(); }
    SerializeTupleVariant { serialize_field(); }
    SerializeMap { serialize_key(); serialize_value(); }
    SerializeStruct { serialize_field(key: Name); }
    SerializeStructVariant { serialize_field(key: Name); }
}
