//! How each type of field is stored in a batch. These bytes are released and must never change.

use super::fault::Fault;
use super::reader::Reader;
use super::writer::{Output, Writer};
use weir_admission::limits::{
    ADMISSION_ID_BYTES_MAX, AGE_SLICES, DIMENSIONS_MAX, LIMITS_MAX, NAME_BYTES_MAX,
};
use weir_admission::{
    Amounts, CallOutcome, DimensionName, GrantId, LabelName, LabelValue, LimitName, Principal,
    PriorityName, RegionName, Rules, Stamp, TargetName, TenantName, TierName, ZoneName,
};

/// A value that a batch can hold.
pub(super) trait Stored: Sized {
    /// Writes the value. What `read` would refuse has to fail a [`Writer::check`].
    fn write(&self, w: &mut Writer<impl Output>);
    /// Reads a value; `field` is its name in errors.
    fn read(r: &mut Reader<'_>, field: &'static str) -> Result<Self, Fault>;
}

/// Implements [`Stored`] for structs, each by the list of all its fields in the order of their bytes.
///
/// Fields after `; V2:` exist from that format on, and have their types' defaults before. `#[check]` names a check of
/// the whole value, for writing and reading alike.
macro_rules! fields {
    ($(
        $(#[check($check:ident)])?
        $type:ident { $($field:ident),+ $(; $since:ident: $($added:ident),+)* }
    )+) => {$(
        impl Stored for $type {
            fn write(&self, w: &mut Writer<impl Output>) {
                // No `..` here: a field that is not listed must not compile.
                let $type { $($field,)+ $($($added,)+)* } = self;
                $(w.check(|| $check(self));)?
                $($field.write(w);)+
                $($(w.added(weir_admission::Rules::$since, $added);)+)*
            }

            fn read(r: &mut Reader<'_>, _: &'static str) -> Result<Self, Fault> {
                let value = $type {
                    $($field: Stored::read(r, stringify!($field))?,)+
                    $($($added: r.added(weir_admission::Rules::$since, stringify!($added))?,)+)*
                };
                $($check(&value)?;)?
                Ok(value)
            }
        }
    )+};
}
pub(super) use fields;

impl<O: Output> Writer<O> {
    /// Writes a field that exists since a later format. Unless it has its default, the batch needs that format.
    pub(super) fn added<T: Stored + Default + PartialEq>(&mut self, since: Rules, value: &T) {
        if *value != T::default() {
            self.needs(since);
        }
        if self.format().includes(since) {
            value.write(self);
        }
    }
}

impl Reader<'_> {
    /// Reads what [`Writer::added`] wrote.
    pub(super) fn added<T: Stored + Default>(
        &mut self,
        since: Rules,
        field: &'static str,
    ) -> Result<T, Fault> {
        if self.format.includes(since) {
            T::read(self, field)
        } else {
            Ok(T::default())
        }
    }
}

macro_rules! numbers {
    ($($type:ident),+) => {$(
        impl Stored for $type {
            fn write(&self, w: &mut Writer<impl Output>) {
                w.$type(*self);
            }

            #[inline(always)]
            fn read(r: &mut Reader<'_>, field: &'static str) -> Result<Self, Fault> {
                r.$type(field)
            }
        }
    )+};
}

numbers!(bool, u32, u64);

macro_rules! names {
    ($($type:ident: $cache:ident),+) => {$(
        impl Stored for $type {
            fn write(&self, w: &mut Writer<impl Output>) {
                w.bytes(self.as_str().as_bytes(), NAME_BYTES_MAX);
            }

            #[inline]
            fn read(r: &mut Reader<'_>, field: &'static str) -> Result<Self, Fault> {
                let bytes = r.bytes(field)?;
                let cache = &mut r.names.$cache;
                match cache.find(bytes) {
                    Some(name) => Ok(name),
                    None => cache.check(text(bytes, field)?).map_err(|rule| Fault::invalid(field, rule)),
                }
            }
        }
    )+};
}

names!(
    TargetName: targets,
    TenantName: tenants,
    Principal: principals,
    PriorityName: priorities,
    DimensionName: dimensions,
    RegionName: regions,
    LimitName: limits,
    LabelName: labels,
    LabelValue: values,
    TierName: tiers,
    ZoneName: zones
);

/// The bytes of a name as text.
pub(super) fn text<'a>(bytes: &'a [u8], field: &'static str) -> Result<&'a str, Fault> {
    std::str::from_utf8(bytes).map_err(|_| Fault::invalid(field, "must be UTF-8"))
}

impl<T: Stored> Stored for Option<T> {
    fn write(&self, w: &mut Writer<impl Output>) {
        w.bool(self.is_some());
        if let Some(value) = self {
            value.write(w);
        }
    }

    fn read(r: &mut Reader<'_>, field: &'static str) -> Result<Self, Fault> {
        r.bool(field)?.then(|| T::read(r, field)).transpose()
    }
}

impl<T: Stored> Stored for Box<T> {
    fn write(&self, w: &mut Writer<impl Output>) {
        T::write(self, w);
    }

    fn read(r: &mut Reader<'_>, field: &'static str) -> Result<Self, Fault> {
        T::read(r, field).map(Box::new)
    }
}

impl<const N: usize> Stored for [u8; N] {
    fn write(&self, w: &mut Writer<impl Output>) {
        w.array(self);
    }

    fn read(r: &mut Reader<'_>, _: &'static str) -> Result<Self, Fault> {
        r.array()
    }
}

/// An admission id.
impl Stored for Box<[u8]> {
    fn write(&self, w: &mut Writer<impl Output>) {
        w.check(|| check_id(self));
        w.bytes(self, ADMISSION_ID_BYTES_MAX);
    }

    fn read(r: &mut Reader<'_>, field: &'static str) -> Result<Self, Fault> {
        let id = r.bytes(field)?;
        check_id(id).map(|()| id.into())
    }
}

fn check_id(id: &[u8]) -> Result<(), Fault> {
    if (1..=ADMISSION_ID_BYTES_MAX).contains(&id.len()) {
        return Ok(());
    }
    let rule = format!(
        "must have 1 to {ADMISSION_ID_BYTES_MAX} bytes, has {}",
        id.len()
    );
    Err(Fault::invalid("admission_id", rule))
}

/// Units for each limit of a policy.
impl Stored for Vec<u64> {
    fn write(&self, w: &mut Writer<impl Output>) {
        w.length(self.len(), LIMITS_MAX);
        self.iter().for_each(|units| w.u64(*units));
    }

    fn read(r: &mut Reader<'_>, field: &'static str) -> Result<Self, Fault> {
        let length = r.length(field, LIMITS_MAX)?;
        (0..length).map(|_| r.u64(field)).collect()
    }
}

/// For each limit, the units of each age.
impl Stored for Vec<[u64; AGE_SLICES]> {
    fn write(&self, w: &mut Writer<impl Output>) {
        w.length(self.len(), LIMITS_MAX);
        self.iter().flatten().for_each(|units| w.u64(*units));
    }

    fn read(r: &mut Reader<'_>, field: &'static str) -> Result<Self, Fault> {
        let mut limits = vec![[0; AGE_SLICES]; r.length(field, LIMITS_MAX)?];
        for units in limits.iter_mut().flatten() {
            *units = r.u64(field)?;
        }
        Ok(limits)
    }
}

/// Pairs of dimension and units, in order of the dimensions.
impl Stored for Amounts {
    fn write(&self, w: &mut Writer<impl Output>) {
        w.length(self.len(), DIMENSIONS_MAX);
        for (dimension, units) in self.iter() {
            dimension.write(w);
            w.u64(units);
        }
    }

    fn read(r: &mut Reader<'_>, field: &'static str) -> Result<Self, Fault> {
        let length = r.length(field, DIMENSIONS_MAX)?;
        if length == 0 {
            return Ok(Amounts::default());
        }
        let mut list = Vec::with_capacity(length);
        for _ in 0..length {
            let dimension = DimensionName::read(r, field)?;
            if list.last().is_some_and(|(before, _)| *before >= dimension) {
                let rule = "must be in order of the dimensions, each once";
                return Err(Fault::invalid(field, rule));
            }
            list.push((dimension, r.u64(field)?));
        }
        Amounts::new(list).map_err(|rule| Fault::invalid(field, rule))
    }
}

impl Stored for GrantId {
    fn write(&self, w: &mut Writer<impl Output>) {
        let GrantId { index, offset } = *self;
        w.u64(index);
        w.u32(offset);
    }

    fn read(r: &mut Reader<'_>, _: &'static str) -> Result<Self, Fault> {
        Ok(GrantId {
            index: r.u64("grant.index")?,
            offset: r.u32("grant.offset")?,
        })
    }
}

const OK: u32 = 0;
const THROTTLED: u32 = 1;
const FAILED: u32 = 2;
const NOT_SENT: u32 = 3;

impl Stored for CallOutcome {
    fn write(&self, w: &mut Writer<impl Output>) {
        match *self {
            CallOutcome::Ok => w.u32(OK),
            CallOutcome::Throttled { retry_after } => {
                w.u32(THROTTLED);
                w.u64(retry_after);
            }
            CallOutcome::Failed => w.u32(FAILED),
            CallOutcome::NotSent => w.u32(NOT_SENT),
        }
    }

    fn read(r: &mut Reader<'_>, field: &'static str) -> Result<Self, Fault> {
        Ok(match r.u32(field)? {
            OK => CallOutcome::Ok,
            THROTTLED => CallOutcome::Throttled {
                retry_after: r.u64("retry_after")?,
            },
            FAILED => CallOutcome::Failed,
            NOT_SENT => CallOutcome::NotSent,
            _ => return Err(Fault::malformed(field, "is unknown")),
        })
    }
}

impl Stored for Stamp {
    fn write(&self, w: &mut Writer<impl Output>) {
        self.as_micros().write(w);
    }

    fn read(r: &mut Reader<'_>, field: &'static str) -> Result<Self, Fault> {
        let us = r.u64(field)?;
        let stamp = Stamp::from_micros(us);
        if stamp.as_micros() != us {
            let rule = format!("must be at most {}", Stamp::MAX.as_micros());
            return Err(Fault::invalid(field, rule));
        }
        Ok(stamp)
    }
}

impl Stored for Rules {
    fn write(&self, w: &mut Writer<impl Output>) {
        w.u32(self.number());
    }

    fn read(r: &mut Reader<'_>, field: &'static str) -> Result<Self, Fault> {
        let number = r.u32(field)?;
        Rules::from_number(number).ok_or_else(|| {
            let newest = Rules::NEWEST;
            let rule = format!("must be a version known here, 1 to {newest}, is {number}");
            Fault::invalid(field, rule)
        })
    }
}
