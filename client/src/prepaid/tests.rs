//! Seeded properties of the bookkeeping.
