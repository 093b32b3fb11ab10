//! The fields by which a call is charged, in the bodies of all APIs, by the object that they are in. Those that are guarded at
//! any depth are in the API's description.

use self::Rule::*;
use self::Shape::*;
use crate::description::folded;
use crate::request::endpoint::Work;

/// What a value is, by its place. The items of a list have the list's shape, since Google takes one item in place of a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Shape {
    Top,
    /// A request within a batch, or an object on the way to one.
    Inner,
    StreamOptions,
    Generation,
    Inference,
    /// Fields that Bedrock adds to the request that the model gets.
    Additional,
    /// Fields that some proxies put in place of the request's own.
    Extra,
    /// An item of `input`.
    Item,
    /// A message, or a part of its content.
    Block,
    /// A block that has a file, whose strings are no text.
    Media,
    /// Gemini's message, or a part of it.
    Part,
    /// Anything that a model reads as text.
    Text,
    /// Anything else.
    Opaque,
}

/// What a field means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rule {
    /// Nothing by itself.
    Enter(Shape),
    /// Likewise, but the value must be one object.
    Settings(Shape),
    /// What a model is to answer.
    Input(Shape),
    /// Text, or several texts that are answered one by one.
    Prompt,
    Model,
    /// It replaces a field that was checked.
    Replaces,
    Stream,
    IncludeUsage,
    /// The most tokens of an answer, which these kinds of work obey.
    Maximum(&'static [Work]),
    Choices,
    BestOf,
    Background,
    /// The format of the answer, which decides whether a transcription has a usage.
    Format,
    Type,
    Id,
    Role,
    /// Text or base64, as the block's type says.
    Data,
    /// A file that may have any number of pages.
    Document,
}

/// A field's name as its API spells it, and its meaning.
pub(super) type Field = (&'static str, Rule);

const REQUEST: &[Field] = &[
    ("model", Model),
    ("messages", Input(Block)),
    ("input", Input(Item)),
    ("items", Enter(Item)),
    ("contents", Input(Part)),
    ("prompt", Prompt),
    ("stream", Stream),
    ("stream_options", Settings(StreamOptions)),
    (
        "max_tokens",
        Maximum(&[Work::Chat, Work::Completions, Work::Messages]),
    ),
    ("max_completion_tokens", Maximum(&[Work::Chat])),
    ("max_output_tokens", Maximum(&[Work::Responses])),
    ("max_new_tokens", Maximum(&[])),
    ("max_gen_len", Maximum(&[])),
    ("max_tokens_to_sample", Maximum(&[])),
    ("n_predict", Maximum(&[])),
    ("n", Choices),
    ("best_of", BestOf),
    ("generationConfig", Settings(Generation)),
    ("inferenceConfig", Settings(Inference)),
    ("textGenerationConfig", Settings(Inference)),
    ("additionalModelRequestFields", Settings(Additional)),
    ("extra_body", Settings(Extra)),
    ("system", Enter(Block)),
    ("systemInstruction", Enter(Part)),
    ("content", Enter(Part)),
    ("instructions", Enter(Text)),
    ("suffix", Enter(Text)),
    ("tools", Enter(Text)),
    ("functions", Enter(Text)),
    ("toolConfig", Enter(Text)),
    ("response_format", Format),
    ("text", Enter(Text)),
    ("image", Enter(Media)),
    ("images", Enter(Media)),
    ("mask", Enter(Media)),
    ("background", Background),
    ("requests", Enter(Inner)),
    ("request", Enter(Inner)),
    ("params", Enter(Inner)),
    ("batch", Enter(Inner)),
    ("inputConfig", Enter(Inner)),
    ("generateContentRequest", Enter(Inner)),
];

const GENERATION: &[Field] = &[
    ("maxOutputTokens", Maximum(&[Work::GenerateContent])),
    ("candidateCount", Choices),
];

const INFERENCE: &[Field] = &[
    ("maxTokens", Maximum(&[Work::Converse])),
    ("max_new_tokens", Maximum(&[])),
    ("maxTokenCount", Maximum(&[])),
];

const ADDITIONAL: &[Field] = &[("model", Replaces), ("max_tokens", Maximum(&[]))];

const EXTRA: &[Field] = &[
    ("google", Settings(Extra)),
    ("model", Replaces),
    ("stream", Replaces),
    ("stream_options", Replaces),
    ("n", Replaces),
    ("response_format", Format),
    ("max_tokens", Maximum(&[])),
    ("max_completion_tokens", Maximum(&[])),
];

const BLOCK: &[Field] = &[
    ("role", Role),
    ("content", Enter(Block)),
    ("type", Type),
    ("text", Enter(Text)),
    ("id", Id),
    ("input", Enter(Text)),
    ("output", Enter(Block)),
    ("arguments", Enter(Text)),
    ("tool_calls", Enter(Text)),
    ("function_call", Enter(Text)),
    ("toolUse", Enter(Text)),
    ("toolResult", Enter(Block)),
    ("json", Enter(Text)),
    ("tools", Enter(Text)),
    ("data", Data),
    ("source", Enter(Media)),
    ("file", Enter(Media)),
    ("image", Enter(Media)),
    ("image_file", Enter(Media)),
    ("document", Document),
    ("file_data", Document),
    ("video", Enter(Media)),
];

const PART: &[Field] = &[
    ("parts", Enter(Part)),
    ("text", Enter(Text)),
    ("functionCall", Enter(Text)),
    ("functionResponse", Enter(Part)),
    ("response", Enter(Text)),
];

impl Shape {
    /// At most 64, so that one word can tell which of them an object has had.
    pub(super) fn fields(self) -> &'static [Field] {
        const { assert!(REQUEST.len() <= 64) };
        match self {
            Top | Inner => REQUEST,
            StreamOptions => &[("include_usage", IncludeUsage)],
            Generation => GENERATION,
            Inference => INFERENCE,
            Additional => ADDITIONAL,
            Extra => EXTRA,
            Item | Block | Media => BLOCK,
            Part => PART,
            Text | Opaque => &[],
        }
    }

    /// The number and the entry of the field that some server could take a name for.
    pub(super) fn find(self, name: &str) -> Option<(usize, Field)> {
        let fields = || self.fields().iter().copied().enumerate();
        let alike = || {
            let first = folded(name).next()?;
            fields().find(|(_, it)| it.0.starts_with(first) && folded(it.0).eq(folded(name)))
        };
        fields().find(|(_, it)| it.0 == name).or_else(alike)
    }

    /// True if all keys of the object must be plain and differ, and not only those of its fields.
    pub(super) fn is_strict(self) -> bool {
        matches!(self, Top | StreamOptions | Generation | Inference)
    }

    /// The shape of a value whose key is none of the fields.
    pub(super) fn of_others(self) -> Shape {
        if self == Text { Text } else { Opaque }
    }

    /// True if a string under this key, in its quotes, is something that a provider has signed or encrypted.
    pub(super) fn has_signature_at(self, key: &str) -> bool {
        match key.trim_matches('"') {
            "encrypted_content" | "encrypted_index" | "redactedContent" | "thoughtSignature"
            | "thought_signature" => true,
            // A tool's arguments may have this name too.
            "signature" => self != Text,
            _ => false,
        }
    }

    /// True if a model reads a string of this shape as text.
    pub(super) fn is_text(self) -> bool {
        matches!(self, Text | Item | Block)
    }
}

impl Rule {
    /// The shape of the field's value.
    pub(super) fn shape(self) -> Shape {
        match self {
            Enter(shape) | Settings(shape) | Input(shape) => shape,
            Prompt | Format => Text,
            Document => Media,
            Model | Replaces | Stream | IncludeUsage | Maximum(_) | Choices | BestOf
            | Background | Type | Id | Role | Data => Opaque,
        }
    }
}

/// True if some server could take a name for that of a field at the top of a body that matters.
pub(crate) fn is_field(name: &str) -> bool {
    Top.find(name).is_some()
}

/// True if both names are the same in `snake_case`, and the first is wholly in that or in `camelCase`.
pub(super) fn is_other_spelling(name: &str, of: &str) -> bool {
    fn in_snake_case(name: &str) -> impl Iterator<Item = u8> {
        let letter = |it: u8| {
            it.is_ascii_uppercase()
                .then_some(b'_')
                .into_iter()
                .chain([it.to_ascii_lowercase()])
        };
        name.bytes().flat_map(letter)
    }
    let is_mixed = name.contains('_') && name.contains(|it: char| it.is_ascii_uppercase());
    !is_mixed && in_snake_case(name).eq(in_snake_case(of))
}
