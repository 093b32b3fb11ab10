// Caps as a user types them. Dollars are read digit by digit, so that no cent is lost to rounding.

import { MONEY } from "../../lib/format.js";

/** As it stands in a field. @param {number} cap @param {string} dimension */
export function capText(cap, dimension) {
  if (dimension !== MONEY) return String(cap);
  const digits = String(cap).padStart(7, "0");
  return `${digits.slice(0, -6)}.${digits.slice(-6).replace(/0{1,4}$/, "")}`;
}

/**
 * In units; unset if the text is no cap. A comma may only separate thousands: in "1,50" it may be meant as a decimal sign.
 * @param {string} text @param {string} dimension
 */
export function parseCap(text, dimension) {
  const [, sign, whole, fraction] = /^(\$?)(\d+|[1-9]\d{0,2}(?:,\d{3})+)(?:\.(\d{1,6}))?$/.exec(text.trim()) ?? [];
  if (whole === undefined || (dimension !== MONEY && (sign || fraction))) return undefined;
  const cap = Number(whole.replaceAll(",", "") + (dimension === MONEY ? (fraction ?? "").padEnd(6, "0") : ""));
  return Number.isSafeInteger(cap) ? cap : undefined;
}
