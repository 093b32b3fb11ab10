// Two turns with the Vercel AI SDK, whole and streamed, whose results it prints: node tasks.js BASE_URL KEY
import { createOpenAI } from "@ai-sdk/openai";
import { embed, generateText, streamText } from "ai";

const openai = createOpenAI({ baseURL: `${process.argv[2]}/openai/v1`, apiKey: process.argv[3] });
const [model, hello] = [openai("chat"), { role: "user", content: "Hello" }];
const first = await generateText({ model, messages: [hello] });
const second = streamText({ model, messages: [hello, ...first.response.messages, hello] });
const { embedding } = await embed({ model: openai.embedding("chat"), value: await second.text });
console.log(JSON.stringify([first.response.messages, await second.text, embedding]));
