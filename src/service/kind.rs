//! Names the method of a tarpc message, so that a response can be checked against its request.

/// A request or a response that names its method.
pub trait Kind {
    /// The name of the method.
    fn kind(&self) -> &'static str;
}

/// Implements [`Kind`] for the requests and responses of a service.
macro_rules! kinds {
    ($request:ident, $response:ident: $($method:ident),*) => {
        impl $crate::service::Kind for $request {
            fn kind(&self) -> &'static str {
                match self {
                    $(Self::$method { .. } => stringify!($method),)*
                }
            }
        }

        impl $crate::service::Kind for $response {
            fn kind(&self) -> &'static str {
                match self {
                    $(Self::$method(_) => stringify!($method),)*
                }
            }
        }
    };
}

pub(crate) use kinds;
