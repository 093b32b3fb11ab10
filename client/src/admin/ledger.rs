//! Reads a target's ledger, and takes out what was billed.
//!
//! A ledger is read and taken in pages. Each take has a number, one more than the takes before it, and the rules apply a
//! number once. So a take can be repeated, and of two programs that have read the same rows only one can take them. The
//! other one's take looks to the rules like a repetition; it knows better, because it has not sent that take before.

use super::leader_of;
use super::tenants::if_set;
use crate::limits::LEDGER_READS_MAX;
use crate::transport::failure::Failure;
use crate::transport::rpc::{Rpc, Unary};
use crate::{Channel, Client, Error, wire};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use tonic::Request;
use weir_admission::limits::LEDGER_PAGE_MAX;

impl Client {
    /// Reads what each tenant has spent at a target since its rows were last taken. Changes nothing. A principal that is
    /// confined to some tenants gets only their rows.
    ///
    /// # Errors
    /// [`Error::TargetUnknown`], though a deleted target has a ledger until that is taken; [`Error::Conflict`] if others
    /// keep taking rows while it is read.
    pub async fn read_ledger(&self, target: &str) -> Result<Ledger, Error> {
        for _ in 0..LEDGER_READS_MAX {
            if let Some(ledger) = self.read_pages(target).await? {
                return Ok(ledger);
            }
        }
        let message = format!("another program is taking the ledger of {target:?}; try again");
        Err(Error::Conflict {
            message,
            version: 0,
        })
    }

    /// Reads all pages of a target's ledger. Returns `None` if a take came between two pages.
    async fn read_pages(&self, target: &str) -> Result<Option<Ledger>, Error> {
        let request = |page_token| wire::ReadLedgerRequest {
            target: target.to_owned(),
            page_token,
            ..wire::ReadLedgerRequest::default()
        };
        let (mut rows, mut takes) = (Vec::new(), None);
        let read = self.ask_for_pages(target, "ledger", request, |page| {
            if *takes.get_or_insert(page.takes) != page.takes {
                takes = None;
                return String::new();
            }
            rows.extend(page.rows);
            page.next_page_token
        });
        read.await?;
        let ledger = takes.map(|takes| Ledger::from_wire(target, rows, takes));
        ledger.transpose()
    }

    /// Subtracts the rows of `ledger` from the target's, in their order and 1000 at a time. What was booked since they
    /// were read stays. Store the rows first, then take them, and bill those that are [taken](Ledger::taken). Refunds stay
    /// in the ledger and lower later bills, unless they are [included](Ledger::include_refunds).
    ///
    /// `ledger` keeps the progress, also if the future is dropped. After an error that
    /// [is retryable](Error::is_retryable), call this again with it: no row is subtracted twice.
    ///
    /// # Errors
    /// [`Error::Conflict`] if another program has taken rows since they were read. Those that are not taken by then must
    /// not be billed from this copy.
    pub async fn take_ledger(&self, ledger: &mut Ledger) -> Result<(), Error> {
        while !ledger.next_page().is_empty() {
            let (target, number) = (&ledger.target, ledger.takes.saturating_add(1));
            let rows = ledger.next_page().iter();
            let rows = rows.map(|row| write_row(row, ledger.includes_refunds));
            let take = Take {
                request: wire::TakeLedgerRequest {
                    target: target.clone(),
                    number,
                    rows: rows.collect(),
                },
                open_tries: ledger.open_tries.clone(),
            };
            let leader = leader_of(target)?;
            match self.deliver(&leader, take).await {
                // Nothing but the try that was just answered can have happened.
                Ok(answer) if answer.already && ledger.open_tries.load(Ordering::Relaxed) <= 1 => {
                    ledger.open_tries = Arc::default();
                    let message = format!(
                        "another program has taken the same rows of the ledger of {target:?}"
                    );
                    return Err(Error::Conflict {
                        message,
                        version: number,
                    });
                }
                Ok(_) => {
                    ledger.taken += ledger.next_page().len();
                    ledger.takes = number;
                    ledger.open_tries = Arc::default();
                }
                Err(error) => {
                    // The take of this number is another one, so no earlier try was applied.
                    if matches!(error, Error::Conflict { version, .. } if version == number) {
                        ledger.open_tries = Arc::default();
                    }
                    return Err(error);
                }
            }
        }
        Ok(())
    }
}

/// A copy of a target's ledger, and how much of it [`Client::take_ledger`] has taken.
#[derive(Debug)]
pub struct Ledger {
    target: String,
    rows: Vec<LedgerRow>,
    takes: u64,
    /// How many of the first rows are taken.
    taken: usize,
    includes_refunds: bool,
    /// Tries to take the next page that were sent, and are not known to have failed.
    open_tries: Arc<AtomicU32>,
}

impl Ledger {
    /// A copy of the `rows` of all pages, which were read after this many `takes`.
    ///
    /// # Errors
    /// [`Error::Internal`] if a sum is not a number.
    pub fn from_wire(
        target: &str,
        rows: Vec<wire::LedgerRow>,
        takes: u64,
    ) -> Result<Ledger, Error> {
        let mut rows: Vec<_> = rows.into_iter().map(read_row).collect::<Result<_, _>>()?;
        rows.sort_unstable_by(|one, next| one.place().cmp(&next.place()));
        Ok(Ledger {
            target: target.to_owned(),
            rows,
            takes,
            taken: 0,
            includes_refunds: false,
            open_tries: Arc::default(),
        })
    }

    /// The target.
    pub fn target(&self) -> &str {
        &self.target
    }

    /// All rows, sorted by tenant, value and label. The overflow row is the last.
    pub fn rows(&self) -> &[LedgerRow] {
        &self.rows
    }

    /// Number of takes of the target's ledger: those before it was read, and those made from this copy.
    pub fn takes(&self) -> u64 {
        self.takes
    }

    /// The first rows, as far as they have been taken.
    pub fn taken(&self) -> &[LedgerRow] {
        self.rows.get(..self.taken).unwrap_or_default()
    }

    /// The rows after the [taken](Ledger::taken) ones, if their take was sent and its outcome is unknown.
    pub fn in_doubt(&self) -> &[LedgerRow] {
        match self.open_tries.load(Ordering::Relaxed) {
            0 => &[],
            _ => self.next_page(),
        }
    }

    /// Keeps only some rows, so that only those are taken. Rows that are taken or in doubt always stay.
    pub fn retain(&mut self, keep: impl FnMut(&LedgerRow) -> bool) {
        let mut rest = self.rows.split_off(self.taken + self.in_doubt().len());
        rest.retain(keep);
        self.rows.append(&mut rest);
    }

    /// Has [`Client::take_ledger`] take the rows' refunds too, which the caller must then credit to the tenants. Call it before
    /// the first take. It does nothing later, since a take that is repeated must stay the same.
    pub fn include_refunds(&mut self) {
        self.includes_refunds |= self.taken == 0 && self.in_doubt().is_empty();
    }

    fn next_page(&self) -> &[LedgerRow] {
        let rest = self.rows.get(self.taken..).unwrap_or_default();
        rest.get(..LEDGER_PAGE_MAX).unwrap_or(rest)
    }
}

/// The money that one tenant has spent on calls with one value of the priced label, such as one model. A dollar is
/// 10^12 pico-USD.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LedgerRow {
    /// The tenant; `None` in the overflow row, which has all calls that found the ledger full.
    pub tenant: Option<String>,
    /// The value of the priced label; `None` for calls without it, and in the overflow row.
    pub value: Option<String>,
    /// The value of the policy's `ledger_label`; `None` for calls without it.
    pub label: Option<String>,
    /// Number of calls.
    pub calls: u64,
    /// Prices of the calls that reported their whole use.
    pub settled_pico_usd: u128,
    /// Prices of the others: they left out a priced dimension, or their grants expired.
    pub estimated_pico_usd: u128,
    /// What the tenant is owed: refunds, and corrections of estimates that were taken, beyond what the row has. The other
    /// two sums are then 0. See [`Ledger::include_refunds`].
    pub refund_pico_usd: u128,
}

impl LedgerRow {
    /// The sum of the prices of the row's calls, settled and estimated, in pico-USD.
    pub fn total_pico_usd(&self) -> u128 {
        self.settled_pico_usd
            .saturating_add(self.estimated_pico_usd)
    }

    /// The [total](LedgerRow::total_pico_usd) less the refund, in pico-USD: negative if the tenant is owed money.
    pub fn net_pico_usd(&self) -> i128 {
        let signed = |sum| i128::try_from(sum).unwrap_or(i128::MAX);
        signed(self.total_pico_usd()) - signed(self.refund_pico_usd)
    }

    fn place(&self) -> impl Ord {
        let is_overflow = self.tenant.is_none();
        (is_overflow, &self.tenant, &self.value, &self.label)
    }
}

fn read_row(row: wire::LedgerRow) -> Result<LedgerRow, Error> {
    let malformed = |it: &str| Error::internal(format!("the ledger has {it:?} for a sum"));
    let sum = |digits: &str| digits.parse().map_err(|_| malformed(digits));
    Ok(LedgerRow {
        settled_pico_usd: sum(&row.settled_pico_usd)?,
        estimated_pico_usd: sum(&row.estimated_pico_usd)?,
        refund_pico_usd: sum(row.refund_pico_usd.as_deref().unwrap_or("0"))?,
        tenant: if_set(row.tenant),
        value: if_set(row.value),
        label: row.label.and_then(if_set),
        calls: row.calls,
    })
}

fn write_row(row: &LedgerRow, with_refund: bool) -> wire::LedgerRow {
    let refund = Some(row.refund_pico_usd).filter(|it| with_refund && *it > 0);
    wire::LedgerRow {
        tenant: row.tenant.clone().unwrap_or_default(),
        value: row.value.clone().unwrap_or_default(),
        calls: row.calls,
        settled_pico_usd: row.settled_pico_usd.to_string(),
        estimated_pico_usd: row.estimated_pico_usd.to_string(),
        refund_pico_usd: refund.map(|it| it.to_string()),
        label: row.label.clone(),
    }
}

/// The take of one page, with the count that all its tries share.
#[derive(Clone)]
struct Take {
    request: wire::TakeLedgerRequest,
    open_tries: Arc<AtomicU32>,
}

impl Rpc for Take {
    type Answer = wire::TakeLedgerResponse;

    async fn send(request: Request<Self>, channel: Channel) -> Unary<Self::Answer> {
        let open_tries = request.get_ref().open_tries.clone();
        // Before it is sent: a try that times out is dropped.
        open_tries.fetch_add(1, Ordering::Relaxed);
        let answer = Rpc::send(request.map(|take| take.request), channel).await;
        if let Err(status) = &answer
            && !Failure::of(status).may_have_happened
        {
            open_tries.fetch_sub(1, Ordering::Relaxed);
        }
        answer
    }
}
