// Compares two policy files line by line. Observers may not ask the node for a dry run, so the page does this itself.

/** @typedef {{ sign: " " | "+" | "−", text: string }} Line */

/** Beyond so many pairs of lines, the shortest difference would take too long to find. */
const PAIRS_MAX = 4_000_000;
const CONTEXT = 3;

/** @param {Line["sign"]} sign @param {string[]} texts @returns {Line[]} */
function marked(sign, texts) {
  return texts.map((text) => ({ sign, text }));
}

/** By their longest common subsequence. @param {string[]} before @param {string[]} after */
function shortest(before, after) {
  const width = after.length + 1;
  const common = new Uint16Array((before.length + 1) * width);
  /** @type {(i: number, j: number) => number} */
  const at = (i, j) => common[i * width + j] ?? 0;
  for (let i = before.length - 1; i >= 0; i--) {
    for (let j = after.length - 1; j >= 0; j--) {
      common[i * width + j] = before[i] === after[j] ? at(i + 1, j + 1) + 1 : Math.max(at(i + 1, j), at(i, j + 1));
    }
  }
  /** @type {Line[]} */
  const lines = [];
  let [i, j] = [0, 0];
  while (i < before.length && j < after.length) {
    const sign = before[i] === after[j] ? " " : at(i + 1, j) >= at(i, j + 1) ? "−" : "+";
    lines.push({ sign, text: (sign === "+" ? after[j] : before[i]) ?? "" });
    if (sign !== "+") i++;
    if (sign !== "−") j++;
  }
  return [...lines, ...marked("−", before.slice(i)), ...marked("+", after.slice(j))];
}

/** In one pass. That is as short for the sorted tables of which long files consist. @param {string[]} before @param {string[]} after */
function quick(before, after) {
  const lastAfter = new Map(after.map((text, index) => [text, index]));
  const lastBefore = new Map(before.map((text, index) => [text, index]));
  /** @type {Line[]} */
  const lines = [];
  let j = 0;
  before.forEach((text, i) => {
    const isKept = (lastAfter.get(text) ?? -1) >= j;
    while (isKept && after[j] !== text && (lastBefore.get(after[j] ?? "") ?? -1) < i)
      lines.push({ sign: "+", text: after[j++] ?? "" });
    const sign = after[j] === text ? " " : "−";
    lines.push({ sign, text });
    if (sign === " ") j++;
  });
  return [...lines, ...marked("+", after.slice(j))];
}

/** All lines of both. @param {string} beforeText @param {string} afterText @returns {Line[]} */
export function diff(beforeText, afterText) {
  /** @param {string} text */
  const linesOf = (text) => (text === "" ? [] : text.replace(/\n$/, "").split("\n"));
  const [before, after] = [linesOf(beforeText), linesOf(afterText)];
  return (before.length * after.length <= PAIRS_MAX ? shortest : quick)(before, after);
}

/** The changed lines with a few around them. Null stands for a run of others. @param {Line[]} lines */
export function nearChanges(lines) {
  const near = lines.map((line, index) =>
    lines.slice(Math.max(index - CONTEXT, 0), index + CONTEXT + 1).some((it) => it.sign !== " ") ? line : null,
  );
  return near.filter((line, index) => line ?? near[index - 1] !== null);
}
