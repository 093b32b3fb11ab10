// Writes types/api.d.ts, the JSON form of the schema's messages. The checks do so first, so it is never out of date.

import { readFileSync, readdirSync, writeFileSync } from "node:fs";

const SCHEMA = new URL("../../../proto/schema/weir/v1/", import.meta.url);
const OUTPUT = new URL("../types/api.d.ts", import.meta.url);
const NOT_OVER_HTTP = new Set(["backup.proto", "loans.proto", "session.proto"]);

/** The type of a scalar in JSON, or nothing for a message or an enum. @param {string} type */
function scalar(type) {
  if (type === "string" || type === "bytes") return "string";
  if (type === "bool") return "boolean";
  return /^([us]?int|s?fixed)(32|64)$|^(double|float)$/.test(type) ? "number" : undefined;
}

/** @param {string} body @param {Set<string>} enums */
function fields(body, enums) {
  const alternatives = [...body.matchAll(/oneof \w+ \{[^}]*\}/g)].join("");
  const field = /(optional |repeated )?(?:map<\w+, (\w+)>|([\w.]+)) (\w+) = \d+/g;
  return [...body.matchAll(field)].map(([whole, label, value, type = "", name]) => {
    if (value) return `  ${name}: Record<string, ${scalar(value) ?? value}>;\n`;
    if (label === "repeated ") return `  ${name}: ${scalar(type) ?? type}[];\n`;
    const isAlwaysSet = !label && (scalar(type) ?? enums.has(type)) && !alternatives.includes(whole);
    return `  ${name}${isAlwaysSet ? "" : "?"}: ${scalar(type) ?? type};\n`;
  });
}

const schema = readdirSync(SCHEMA)
  .filter((name) => !NOT_OVER_HTTP.has(name))
  .sort()
  .map((name) => readFileSync(new URL(name, SCHEMA), "utf8").replace(/\/\/.*/g, ""))
  .join("\n");
const items = [...schema.matchAll(/^(message|enum) (\w+) \{(?:\}|([^]*?)^\})/gm)];
const enums = new Set(items.filter((it) => it[1] === "enum").map((it) => it[2] ?? ""));
const declarations = items.map(([, kind, name, body = ""]) => {
  if (kind === "enum") {
    const values = [...body.matchAll(/(\w+) = \d+/g)].map((it) => `\n  | "${it[1]}"`);
    return `export type ${name} =${values.join("")};\n`;
  }
  const own = fields(body, enums).join("");
  return own ? `export interface ${name} {\n${own}}\n` : `export type ${name} = Record<string, never>;\n`;
});
const text = [
  "// Written by scripts/types.js from proto/schema, where the fields are described.\n",
  ...declarations,
].join("\n");

writeFileSync(OUTPUT, text);
