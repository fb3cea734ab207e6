//! Compares the formats of messages with those that are recorded in `tests/formats.txt`.
//!
//! A format is found by deserialising from nothing: [`Tracer`] supplies whatever a type asks for,
//! and notes it.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use fastrand::Rng;
use serde::de::value::Error;
use serde::de::{
    DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, Error as _, IntoDeserializer as _,
    MapAccess, SeqAccess, VariantAccess, Visitor,
};
use serde::forward_to_deserialize_any;

/// How many values in a row must show no new variant before all are known.
const ROUNDS: usize = 5_000;

/// Compares the format of `T`, and of all types that it contains, with the recorded ones.
pub(crate) fn compare<T: DeserializeOwned>() {
    let mut tracer = Tracer {
        formats: BTreeSet::new(),
        last: String::new(),
        random: Rng::with_seed(0),
    };
    let mut rounds = 0;
    while rounds < ROUNDS {
        let known = tracer.formats.len();
        T::deserialize(&mut tracer).expect("a value");
        let has_more = tracer.formats.len() > known;
        rounds = if has_more { 0 } else { rounds + 1 };
    }
    let formats = tracer.formats.into_iter();
    let now = formats.map(|(name, index, format)| format!("{name}.{index} {format}"));
    let now: BTreeSet<_> = now.collect();
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/formats.txt");
    let recorded = fs::read_to_string(file).expect("the recorded formats");
    let recorded: BTreeSet<_> = recorded.lines().map(str::to_owned).collect();
    let gone: Vec<_> = recorded.difference(&now).collect();
    let new: Vec<_> = now.difference(&recorded).collect();
    assert!(
        gone.is_empty() && new.is_empty(),
        "messages have changed: src/service/versions.rs says when they may, and how\n\
         in tests/formats.txt only: {gone:#?}\nnot there: {new:#?}"
    );
}

struct Tracer {
    /// The name of a type, and the index and format of one of its fields or variants.
    formats: BTreeSet<(&'static str, usize, String)>,
    /// The format of the last value.
    last: String,
    random: Rng,
}

impl Tracer {
    /// Notes the last format as a part of the type `name`, which is the last one now.
    fn note(&mut self, name: &'static str, index: usize) {
        let format = std::mem::replace(&mut self.last, name.to_owned());
        self.formats.insert((name, index, format));
    }

    /// Supplies `count` values. Returns their formats too.
    fn parts<'de, V: Visitor<'de>>(
        &mut self,
        count: usize,
        visitor: V,
    ) -> Result<(V::Value, Vec<String>), Error> {
        let mut parts = Parts {
            tracer: self,
            left: count,
            formats: Vec::new(),
        };
        let value = visitor.visit_seq(&mut parts)?;
        Ok((value, parts.formats))
    }

    /// Supplies the fields of a struct or variant. Returns their names and formats too.
    fn fields<'de, V: Visitor<'de>>(
        &mut self,
        fields: &[&str],
        visitor: V,
    ) -> Result<(V::Value, Vec<String>), Error> {
        let (value, formats) = self.parts(fields.len(), visitor)?;
        let fields = fields.iter().zip(formats);
        let fields = fields.map(|(field, format)| format!("{field}: {format}"));
        Ok((value, fields.collect()))
    }
}

macro_rules! primitives {
    ($($method:ident $visit:ident $value:expr, $format:literal;)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            $format.clone_into(&mut self.last);
            visitor.$visit($value)
        }
    )*};
}

/// The values are valid for all types that check theirs.
impl<'de> Deserializer<'de> for &mut Tracer {
    type Error = Error;

    primitives! {
        deserialize_bool visit_bool true, "bool";
        deserialize_u8 visit_u8 1, "u8";
        deserialize_u16 visit_u16 1, "u16";
        deserialize_u32 visit_u32 60_000, "u32";
        deserialize_u64 visit_u64 1, "u64";
        deserialize_u128 visit_u128 1, "u128";
        deserialize_str visit_str "x:1", "string";
        deserialize_string visit_str "x:1", "string";
        deserialize_bytes visit_bytes &[0; 16], "bytes";
        deserialize_byte_buf visit_bytes &[0; 16], "bytes";
    }

    forward_to_deserialize_any! { i8 i16 i32 i64 i128 f32 f64 char identifier ignored_any }

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Error> {
        Err(Error::custom("no message has such a value"))
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let value = visitor.visit_some(&mut *self)?;
        self.last = format!("Option<{}>", self.last);
        Ok(value)
    }

    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_unit_struct("()", visitor)
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        name.clone_into(&mut self.last);
        visitor.visit_unit()
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        let value = visitor.visit_newtype_struct(&mut *self)?;
        self.note(name, 0);
        Ok(value)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let (value, formats) = self.parts(1, visitor)?;
        self.last = format!("[{}]", formats.concat());
        Ok(value)
    }

    fn deserialize_tuple<V: Visitor<'de>>(
        self,
        count: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        let (value, formats) = self.parts(count, visitor)?;
        self.last = format!("({})", formats.join(", "));
        Ok(value)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        count: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        let value = self.deserialize_tuple(count, visitor)?;
        self.note(name, 0);
        Ok(value)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let mut parts = Parts {
            tracer: &mut *self,
            left: 1,
            formats: Vec::new(),
        };
        let value = visitor.visit_map(&mut parts)?;
        self.last = format!("{{{}}}", parts.formats.join(": "));
        Ok(value)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let (value, fields) = self.fields(fields, visitor)?;
        for (index, field) in fields.into_iter().enumerate() {
            self.last = field;
            self.note(name, index);
        }
        Ok(value)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let index = self.random.usize(..variants.len());
        let tracer = &mut *self;
        let value = visitor.visit_enum(Variant { tracer, index })?;
        self.last.insert_str(0, variants[index]);
        // `Result` is not recorded under its name, because each use has other type parameters.
        if name != "Result" {
            self.note(name, index);
        }
        Ok(value)
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

/// The parts of a value.
struct Parts<'a> {
    tracer: &'a mut Tracer,
    left: usize,
    formats: Vec<String>,
}

impl Parts<'_> {
    fn next<'de, T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<T::Value, Error> {
        let value = seed.deserialize(&mut *self.tracer)?;
        self.formats.push(std::mem::take(&mut self.tracer.last));
        Ok(value)
    }
}

impl<'de> SeqAccess<'de> for &mut Parts<'_> {
    type Error = Error;

    fn next_element_seed<T: DeserializeSeed<'de>>(
        &mut self,
        seed: T,
    ) -> Result<Option<T::Value>, Error> {
        let Some(left) = self.left.checked_sub(1) else {
            return Ok(None);
        };
        self.left = left;
        self.next(seed).map(Some)
    }
}

impl<'de> MapAccess<'de> for &mut Parts<'_> {
    type Error = Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, Error> {
        self.next_element_seed(seed)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Error> {
        self.next(seed)
    }
}

/// A variant of an enum, with what it contains.
struct Variant<'a> {
    tracer: &'a mut Tracer,
    index: usize,
}

impl<'de> EnumAccess<'de> for Variant<'_> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<V: DeserializeSeed<'de>>(self, seed: V) -> Result<(V::Value, Self), Error> {
        let variant = seed.deserialize(self.index.into_deserializer())?;
        Ok((variant, self))
    }
}

impl<'de> VariantAccess<'de> for Variant<'_> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        self.tracer.last.clear();
        Ok(())
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value, Error> {
        let value = seed.deserialize(&mut *self.tracer)?;
        self.tracer.last = format!("({})", self.tracer.last);
        Ok(value)
    }

    fn tuple_variant<V: Visitor<'de>>(self, count: usize, visitor: V) -> Result<V::Value, Error> {
        self.tracer.deserialize_tuple(count, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let (value, fields) = self.tracer.fields(fields, visitor)?;
        self.tracer.last = format!("({})", fields.join(", "));
        Ok(value)
    }
}
