//! Typed arguments: the macros of the table, and how their structs are read from JSON and written to it.

use crate::declaration::{Declaration, Parameter};
use crate::json::Returns;
use crate::kinds::Kind;
use crate::rejection::Rejection;
use model::security::order::{Asker, Order};
use serde_json::{Map, Value};
use std::marker::PhantomData;

pub type Keywords = Map<String, Value>;

/// The arguments of one declaration.
pub trait Procedure: Field<Value = Self> + Sized {
    type Result;
    const RETURNS: Returns<Self::Result> = Returns(PhantomData);

    fn declaration() -> &'static Declaration;

    fn request(self) -> Request {
        let mut request = Request { declaration: Self::declaration(), args: Vec::new(), kwargs: Map::new() };
        Self::write(self, Parameter::default(), &mut request);
        request
    }

    fn in_realm(self, realm: &str) -> Request {
        let mut request = self.request();
        request.args.insert(0, realm.into());
        request
    }
}

/// A call as it is sent.
#[derive(Clone)]
pub struct Request {
    pub declaration: &'static Declaration,
    pub args: Vec<Value>,
    pub kwargs: Keywords,
}

impl Request {
    pub fn is<P: Procedure>(&self) -> bool {
        std::ptr::eq(self.declaration, P::declaration())
    }

    pub fn order(self, asker: Asker) -> Order {
        let (args, kwargs) = (Value::from(self.args).to_string(), Value::from(self.kwargs).to_string());
        Order { asker, procedure: self.declaration.name.to_owned(), args, kwargs }
    }
}

/// One argument, or a struct of them. `own` has the name and marks that the table gives it.
pub trait Field {
    type Value: Clone + Default;

    fn declare(own: Parameter, all: &mut Vec<Parameter>);
    /// Takes what it reads from the front of `args`.
    fn take(own: Parameter, args: &mut &[Value], kwargs: &Keywords) -> Result<Self::Value, Rejection>;
    fn write(value: Self::Value, own: Parameter, request: &mut Request);

    /// Ignores other arguments; [`Declaration::check_keys`] refuses them.
    fn parse(mut args: &[Value], kwargs: &Keywords) -> Result<Self::Value, Rejection> {
        Self::take(Parameter::default(), &mut args, kwargs)
    }
}

impl<K: Kind> Field for K {
    type Value = K::Value;

    fn declare(own: Parameter, all: &mut Vec<Parameter>) {
        let (schema, is_required) = (own.schema.or(Some(K::SCHEMA)), own.is_required || K::IS_REQUIRED);
        all.push(Parameter { schema, scalar: K::SCALAR, is_required, ..own });
    }

    fn take(own: Parameter, args: &mut &[Value], kwargs: &Keywords) -> Result<K::Value, Rejection> {
        let leading = if own.may_be_positional { args.split_off_first() } else { None };
        match leading.or_else(|| kwargs.get(own.name)) {
            // The handlers of endpoints read their bodies themselves.
            None if own.is_body => Ok(K::Value::default()),
            value => K::read(value, own.name),
        }
    }

    fn write(value: K::Value, own: Parameter, request: &mut Request) {
        match <K as Kind>::write(value) {
            Some(value) if own.is_positional => request.args.push(value),
            value => request.kwargs.extend(value.map(|value| (own.name.to_owned(), value))),
        }
    }
}

macro_rules! parameter {
    ($name:ident $($mark:ident)* $(, $field:ident: $value:expr)*) => {
        $crate::declaration::Parameter {
            name: stringify!($name).trim_start_matches("r#"),
            $($field: $value,)*
            ..Default::default()
        }
        $(.$mark())*
    };
}

/// A struct of arguments. Each is `#[mark] name: Kind as Schema = "description"`, of which only name and kind
/// are required. The kind may be another such struct, whose arguments it then stands for. `Schema` is a type
/// that describes the argument better than its kind.
macro_rules! arguments {
    ($(#[$doc:meta])* $type:ident {
        $($(#[$mark:ident])* $name:ident: $kind:ty $(as $schema:ty)? $(= $about:literal)?),* $(,)?
    }) => {
        $(#[$doc])*
        #[derive(Clone, Default)]
        pub struct $type {
            $(pub $name: <$kind as $crate::arguments::Field>::Value,)*
        }

        #[allow(unused_variables, reason = "some procedures have no arguments")]
        const _: () = {
            use $crate::arguments::{Field, Keywords, Request};
            use $crate::declaration::Parameter;
            use $crate::rejection::Rejection;
            use serde_json::Value;

            impl Field for $type {
                type Value = Self;

                fn declare(_: Parameter, all: &mut Vec<Parameter>) {
                    $(let own = parameter!($name $($mark)* $(, about: $about)?
                        $(, schema: Some(schemars::SchemaGenerator::subschema_for::<$schema>))?);
                    <$kind>::declare(own, all);)*
                }

                fn take(_: Parameter, args: &mut &[Value], kwargs: &Keywords) -> Result<Self, Rejection> {
                    $(let $name = <$kind as Field>::take(parameter!($name $($mark)*), args, kwargs)?;)*
                    Ok(Self { $($name,)* })
                }

                #[inline]
                fn write(value: Self, _: Parameter, request: &mut Request) {
                    $(<$kind as Field>::write(value.$name, parameter!($name $($mark)*), request);)*
                }
            }
        };
    };
}

/// The procedures of a service, and an enum of them. Each is
/// `Type(positional) { keywords } -> Result = declaration;`. Without a result type, the result is `null`.
macro_rules! procedures {
    ($enum:ident in $service:ident; $(
        $(#[$doc:meta])* $type:ident
        ($($(#[$mark:ident])* $name:ident: $kind:ty $(as $schema:ty)? $(= $about:literal)?),*)
        $({ $($keywords:tt)* })? $(-> $result:ty)? = $declaration:expr;
    )*) => {
        $(
            arguments!($(#[$doc])* $type {
                $(#[positional] $(#[$mark])* $name: $kind $(as $schema)? $(= $about)?,)* $($($keywords)*)?
            });

            impl $crate::arguments::Procedure for $type {
                #[allow(unused_parens, reason = "empty ones are the unit type")]
                type Result = ($($result)?);

                fn declaration() -> &'static Declaration {
                    static DECLARATION: std::sync::LazyLock<Declaration> = std::sync::LazyLock::new(|| {
                        let result = schemars::SchemaGenerator::subschema_for::<<$type as Procedure>::Result>;
                        let mut it = Declaration { service: Service::$service, result, ..$declaration };
                        $type::declare(Default::default(), &mut it.parameters);
                        it
                    });
                    &DECLARATION
                }
            }
        )*

        pub enum $enum {
            $($type($type, $crate::json::Returns<<$type as Procedure>::Result>),)*
        }

        impl $enum {
            pub fn all() -> Vec<&'static Declaration> {
                vec![$($type::declaration()),*]
            }

            /// Reads the arguments that follow the realm.
            pub fn parse(
                declaration: &Declaration,
                args: &[Value],
                kwargs: &$crate::arguments::Keywords,
            ) -> Result<Self, $crate::rejection::Rejection> {
                $(if std::ptr::eq(declaration, $type::declaration()) {
                    return Ok(Self::$type($type::parse(args, kwargs)?, $type::RETURNS));
                })*
                Err($crate::rejection::Rejection::unknown_procedure(declaration.name))
            }
        }
    };
}
