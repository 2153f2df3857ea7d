/** Prints what llama.cpp writes after a prompt. Arguments: the folder of node-llama-cpp, a GGUF file, and the prompt. */
import path from 'node:path';
import { pathToFileURL } from 'node:url';

const [library, modelPath, prompt] = process.argv.slice(2);
const { getLlama } = await import(pathToFileURL(path.join(library, 'dist/index.js')).href);
const llama = await getLlama({ gpu: false, build: 'never', skipDownload: true, logLevel: 'error' });
const model = await llama.loadModel({ modelPath, gpuLayers: 0 });
const context = await model.createContext({ threads: 1 });
const written = [];
// The sequence ends by itself at a token that llama.cpp knows as an end of generation.
for await (const token of context.getSequence().evaluate(model.tokenize(prompt, true), { temperature: 0 }))
  if (written.push(token) === 24) break;
process.stdout.write(model.detokenize(written, true));
process.exit(0);
