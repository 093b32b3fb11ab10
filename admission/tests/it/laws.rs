//! Properties that hold for every history, judged from the answers alone.

mod accounts;
mod bookings;
mod cap;
mod checkpoint;
mod credit;
mod inheritance;
mod kept_use;
mod lapse;
mod late;
mod loans;
mod no_effect;
mod prepaid;
mod progress;
mod providers;
mod replay;
mod restrict;
mod routing;
mod served;
mod settlements;
mod shares;
mod strict;
mod upgrade;

use crate::make::{UNKNOWN_GRANT, sweep};
