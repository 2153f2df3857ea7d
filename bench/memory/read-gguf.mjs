/**
 * Prints llama.cpp's token ids and next-token log-probabilities for a text. Arguments: the node-llama-cpp folder and a
 * GGUF file. The text and its tokens are read from stdin as JSON.
 */
import { readFileSync } from 'node:fs';
import path from 'node:path';
import { pathToFileURL } from 'node:url';

const [library, file] = process.argv.slice(2);
const { text, tokens } = JSON.parse(readFileSync(0, 'utf8'));
const { getLlama } = await import(pathToFileURL(path.join(library, 'dist/index.js')).href);
const llama = await getLlama({ gpu: false, build: 'never', skipDownload: true, logLevel: 'error' });
const model = await llama.loadModel({ modelPath: file, gpuLayers: 0 });
const context = await model.createContext({ contextSize: 64, batchSize: 64, threads: 2 });
const next = { generateNext: { probabilities: true, options: { temperature: 1, topK: 0, topP: 1 } } };
const results = await context.getSequence().controlledEvaluate([...tokens.slice(0, -1), [tokens.at(-1), next]]);
const logarithms = [];
for (const [token, p] of results.at(-1).next.probabilities) logarithms[token] = Math.log(p);
const answer = { ids: model.tokenize(text, true), logarithms: Array.from(logarithms, (x) => x ?? null) };
// Exit explicitly, because the library's threads keep the process alive, but only after stdout is flushed.
process.stdout.write(`${JSON.stringify(answer)}\n`, () => process.exit(0));
