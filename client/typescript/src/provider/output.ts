/** Measures the text, reasoning and arguments that a model has generated, by where the formats of streams put them. */

const words = (text: string): Set<string> => new Set(text.split(/\s+/));

/**
 * What a field's name says about output. A container that `leads` has further places in it. So has one that is
 * `generated`, and a string there is output. All is output in what is `whole`, as are Gemini's arguments of a function.
 */
export type Place = "elsewhere" | "leads" | "generated" | "whole";

const AT_TOP = {
  generated: words("delta text completion generation outputText response thinking"),
  leads: words("choices candidates outputs generations message token contentBlockDelta"),
};
const WITHIN = {
  generated: words(
    "content text reasoning reasoning_content thinking refusal arguments partial_json input transcript tool_plan code",
  ),
  leads: words(
    "delta parts tool_calls function function_call functionCall executableCode toolUse reasoningContent audio",
  ),
};

/** An object or an array that is open. */
export interface Container {
  readonly name: string;
  readonly isArray: boolean;
  readonly place: Place;
  /** `document` for an event itself. The finder names the others that it looks for. */
  readonly role: string | undefined;
}

/** The place of a field's value. The items of an array have the array's. */
export function placeOf(field: string, parent: Container | undefined): Place {
  if (!parent) return "elsewhere";
  if (parent.isArray || parent.place === "elsewhere" || parent.place === "whole") return parent.place;
  const names = parent.role === "document" ? AT_TOP : WITHIN;
  if (names.generated.has(field)) return "generated";
  // Cohere wraps each piece in a message. Beside a `delta`, Perplexity repeats the whole one.
  if (names.leads.has(field) || (field === "message" && parent.name === "delta")) return "leads";
  return field === "args" && names === WITHIN ? "whole" : "elsewhere";
}

/** True for an event that repeats earlier output, or has sound or an image in base64. */
export const hasNoNewText = (type: string): boolean =>
  /(\.done|audio\.delta)$|^(interaction|image_generation|image_edit)\.completed?$/.test(type);

/** Counts the UTF-8 of JSON strings, which come still escaped and may be cut anywhere. */
export class TextSize {
  bytes = 0;
  /** The part of an escape that has come. */
  #escape = "";

  add(raw: string): void {
    for (let at = 0; at < raw.length; at++) {
      const unit = raw.charCodeAt(at);
      if (this.#escape === "" && unit !== 0x5c) {
        this.bytes += sizeOf(unit);
        continue;
      }
      this.#escape += raw.charAt(at);
      if (this.#escape.length < (this.#escape.startsWith("\\u") ? 6 : 2)) continue;
      this.bytes += sizeOf(parseInt(this.#escape.slice(2), 16) || 0);
      this.#escape = "";
    }
  }
}

/** The bytes of a unit of UTF-16. A surrogate has half of the four of its pair. */
function sizeOf(unit: number): number {
  return unit < 0x80 ? 1 : unit < 0x800 || (unit >= 0xd800 && unit < 0xe000) ? 2 : 3;
}
