//! The values of the keys that take one of several words.
//!
//! Each choice has the number by which it is stored, its word in policy files, and the first rules that know it.

use super::table::choices;

choices! {
    /// How capacity returns.
    pub enum Kind {
        /// A sliding window: at most `cap` in any window of `per`.
        Sliding = 0, "sliding", since V1;
        /// A token bucket that refills `cap` per `per`. Its depth is the burst.
        Bucket = 1, "bucket", since V1;
    }

    /// Who counts the use.
    pub enum EnforcedBy {
        /// The provider counts arrivals, so a margin is added to the period.
        Provider = 0, "provider", since V1;
        /// We count starts; no margin is needed.
        Us = 1, "us", since V1;
    }

    /// Use assumed where it is unknown.
    pub enum InitialUse {
        /// The whole cap was used.
        Full = 0, "full", since V1;
        /// Nothing was used.
        Empty = 1, "empty", since V1;
    }

    /// What the provider counts against a limit.
    pub enum ProviderCounts {
        /// What the call really used.
        Use = 0, "use", since V2;
        /// What the call may use, such as its `max_tokens`. Calls are charged their `cost_max` in this dimension, and
        /// the limit ignores corrections downwards, unless the call was not sent or its 429 does not count.
        Reservation = 1, "reservation", since V2;
    }

    /// Whether a priority leaves room for one call of a higher priority that asked recently but does not wait.
    pub enum Headroom {
        /// If that takes at most 1/200 of the cap.
        Auto = 0, "auto", since V1;
        /// Always, up to a quarter of the cap.
        On = 1, "on", since V1;
        /// Never.
        Off = 2, "off", since V1;
    }

    /// What is charged until release if a cost has a lower and an upper bound.
    pub enum Estimate {
        /// The tenant's learned mean, with a margin for its variance.
        Learned = 0, "learned", since V1;
        /// The upper bound.
        Reserve = 1, "reserve", since V1;
    }

    /// Whether [branches](crate::branch) may start calls before their grants arrive.
    pub enum Blocks {
        /// They may, in dimensions that have only sliding limits.
        On = 0, "on", since V3;
        /// Every call waits for the leader.
        Off = 1, "off", since V3;
    }

    /// What a new call does when the queue is at its `queue_max`.
    pub enum WhenFull {
        /// It is rejected.
        Refuse = 0, "refuse", since V4;
        /// The call that has waited longest is shed.
        DropOldest = 1, "drop_oldest", since V4;
        /// The newest call of the lowest priority below its own is shed. If there is none, it is rejected.
        ShedLowest = 2, "shed_lowest", since V4;
    }
}
