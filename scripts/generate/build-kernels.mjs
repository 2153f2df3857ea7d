/**
 * `npm run kernels`: compiles the AssemblyScript in kernels/ to WebAssembly and embeds it in modules under src/. With
 * --check, only verifies that those modules are current.
 */
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import asc from 'assemblyscript/asc';

const TARGETS = {
  'kernels/codecs.ts': 'src/exchange/outer/codecs/kernels-wasm.ts',
  'kernels/adamw.ts': 'src/ml/training/adamw-wasm.ts',
  'kernels/masks.ts': 'src/exchange/privacy/secure-sum/masks-wasm.ts',
  'kernels/merge-lora.ts': 'src/ml/models/merge-half-wasm.ts',
  'kernels/int8.ts': 'src/ml/tensor/int8-wasm.ts',
  'kernels/half.ts': 'src/ml/tensor/half-wasm.ts',
  'kernels/nf4.ts': 'src/ml/tensor/nf4-wasm.ts',
};

const root = path.resolve(import.meta.dirname, '../..');
const scratch = mkdtempSync(path.join(tmpdir(), 'heliotrope-kernels-'));
const options = ['-O3', '--noAssert', '--runtime', 'stub', '--enable', 'simd', '--initialMemory', '16'];
const fail = (message) => {
  rmSync(scratch, { recursive: true });
  process.stderr.write(message);
  process.exit(1);
};
for (const [source, target] of Object.entries(TARGETS)) {
  const binary = path.join(scratch, 'kernels.wasm');
  const args = [path.join(root, source), '--baseDir', '/', '--outFile', binary, ...options];
  const { error, stderr } = await asc.main(args);
  if (error) fail(stderr.toString());
  const base64 = readFileSync(binary).toString('base64');
  const lines = base64.match(/.{1,116}/g).map((line) => `  '${line}'`);
  const text = `/** Compiled from ${source} by \`npm run kernels\`. */\nexport const KERNELS_BASE64 = [\n${lines.join(',\n')},\n].join('');\n`;
  if (!process.argv.includes('--check')) writeFileSync(path.join(root, target), text);
  else if (readFileSync(path.join(root, target), 'utf8') !== text)
    fail(`${target} is out of date with ${source}: run \`npm run kernels\`.\n`);
}
rmSync(scratch, { recursive: true });
