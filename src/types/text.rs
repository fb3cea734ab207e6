//! What the newtypes around `Arc<str>` have in common.

/// Implements `as_str`, `Debug` and the conversion to `Arc<str>`. With the error of the type's
/// `new`, also `AsRef`, `FromStr`, and `TryFrom` for each type of string.
macro_rules! text_type {
    ($name:ident) => {
        impl $name {
            /// Returns it as text.
            #[must_use]
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl From<$name> for Arc<str> {
            fn from(text: $name) -> Self {
                text.0
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Debug::fmt(&self.0, f)
            }
        }
    };
    ($name:ident, $error:ident) => {
        text_type!($name);
        text_type!($name, $error: &str, String, Box<str>, Arc<str>, std::borrow::Cow<'_, str>);

        impl AsRef<str> for $name {
            fn as_ref(&self) -> &str {
                &self.0
            }
        }

        impl FromStr for $name {
            type Err = $error;

            fn from_str(text: &str) -> Result<Self, $error> {
                Self::new(text)
            }
        }

        impl TryFrom<&String> for $name {
            type Error = $error;

            fn try_from(text: &String) -> Result<Self, $error> {
                Self::new(text.as_str())
            }
        }
    };
    ($name:ident, $error:ident: $($string:ty),*) => {$(
        impl TryFrom<$string> for $name {
            type Error = $error;

            fn try_from(text: $string) -> Result<Self, $error> {
                Self::new(text)
            }
        }
    )*};
}

pub(super) use text_type;
