/**
 * Builds the archives for homes: the self-contained program (`program.mjs`) and its launchers.
 * Each gets a `.sha256` file, and `SHA256SUMS` lists all archives and wheels in the folder.
 *
 * Usage: npm run archive -- [FOLDER] [--platform NAME]… [--fast]
 *
 * --platform   one of PLATFORMS, or `all`; default: this machine's
 * --fast       compress as little as possible, for tests
 */
import { spawnSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { cpSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { parseArgs } from 'node:util';
import { launchersFor } from './launchers.mjs';
import { filesIn, homeArchiveName, pack, publishArchive, sha256 } from './pack.mjs';
import { addRuntimes, THIS_PLATFORM, writeCommonFiles } from './program.mjs';

/**
 * Node's name of each platform, by the name in an archive's file name. Windows on arm64 emulates x64.
 *
 * @type {ReadonlyMap<string, string>}
 */
const PLATFORMS = new Map([
  ['windows-x64', 'win32-x64'],
  ['macos-arm64', 'darwin-arm64'],
  ['linux-x64', 'linux-x64'],
  ['linux-arm64', 'linux-arm64'],
]);
const VISUAL_CPP = 'vc14_runtime=14.51.36247';

/**
 * ONNX Runtime needs Microsoft's Visual C++ runtime, whose installer needs an administrator. Windows prefers the
 * libraries beside it, also to outdated ones of the system. They come from conda-forge, because npm lacks them.
 *
 * @type {(program: string, scratch: string) => void}
 */
function addVisualCpp(program, scratch) {
  const prefix = path.join(scratch, 'visual-cpp');
  const source = ['--channel', 'conda-forge', '--platform', 'win-64', '--no-deps'];
  const args = ['create', '--yes', '--quiet', '--prefix', prefix, ...source, VISUAL_CPP];
  const { status, error } = spawnSync('micromamba', args, { stdio: ['ignore', 2, 2] });
  if (error?.code === 'ENOENT') {
    const consequence = 'so this archive needs the Visual C++ Redistributable on the machine that runs it';
    process.stderr.write(`warning: micromamba is not installed, ${consequence}.\n`);
    return;
  }
  if (status !== 0) throw new Error(`micromamba could not download ${VISUAL_CPP}; see above.`);
  const onnx = path.join(program, 'node_modules/onnxruntime-node');
  for (const name of readdirSync(prefix).filter((each) => /^(msvcp|vcruntime)140.*\.dll$/.test(each)))
    cpSync(path.join(prefix, name), path.join(onnx, 'bin/napi-v6/win32/x64', name));
  const record = readdirSync(path.join(prefix, 'conda-meta')).find((name) => name.endsWith('.json'));
  const { extracted_package_dir: unpacked } = JSON.parse(readFileSync(path.join(prefix, 'conda-meta', record), 'utf8'));
  cpSync(path.join(unpacked, 'info/licenses/LICENSE.TXT'), path.join(onnx, 'LICENSE-VISUAL-CPP.txt'));
}

/**
 * Records a hash of all files, by which a launcher tells two builds of one version apart, and their sizes, by which it
 * recognizes an incomplete folder (src/cli/archive/installed-copy.ts).
 *
 * @type {(program: string) => void}
 */
function recordBuild(program) {
  const hash = createHash('sha256');
  const sizes = {};
  for (const file of filesIn(program)) {
    const content = readFileSync(path.join(program, file));
    hash.update(`${file}\0`).update(content);
    if (file !== 'package.json') sizes[file] = content.length;
  }
  writeFileSync(path.join(program, 'file-sizes.json'), JSON.stringify(sizes));
  const file = path.join(program, 'package.json');
  const manifest = { ...JSON.parse(readFileSync(file, 'utf8')), build: hash.digest('hex') };
  writeFileSync(file, `${JSON.stringify(manifest, null, 2)}\n`);
}

/** @type {(platform: string, common: string, target: string, level: number) => Promise<void>} */
async function buildArchive(platform, common, target, level) {
  const [system] = platform.split('-');
  const { version } = JSON.parse(readFileSync(path.join(common, 'package.json'), 'utf8'));
  const scratch = path.dirname(common);
  const folder = path.join(scratch, homeArchiveName(version, platform));
  const launchers = launchersFor(system, version);
  const program = path.join(folder, launchers.program);
  cpSync(common, program, { recursive: true });
  await addRuntimes(program, PLATFORMS.get(platform));
  if (system === 'windows') addVisualCpp(program, scratch);
  recordBuild(program);
  const executables = [`${launchers.program}/node_modules/node/bin/node`];
  for (const [name, text] of Object.entries(launchers.files)) {
    mkdirSync(path.dirname(path.join(folder, name)), { recursive: true });
    writeFileSync(path.join(folder, name), text);
    if (text.startsWith('#!')) executables.push(name);
  }
  const name = `${path.basename(folder)}${system === 'linux' ? '.tar.gz' : '.zip'}`;
  publishArchive(path.join(target, name), (file) => pack(folder, file, { executables, level }));
  rmSync(folder, { recursive: true });
}

/** @type {(target: string) => void} */
function writeChecksums(target) {
  const names = readdirSync(target).filter((name) => /^heliotrope-.*\.(zip|tar\.gz|whl)$/.test(name));
  const lines = names.sort().map((name) => `${sha256(path.join(target, name))}  ${name}\n`);
  writeFileSync(path.join(target, 'SHA256SUMS'), lines.join(''));
}

async function main() {
  const { values, positionals } = parseArgs({
    allowPositionals: true,
    options: { platform: { type: 'string', multiple: true }, fast: { type: 'boolean' } },
  });
  const names = [...PLATFORMS.keys()];
  const asked = values.platform ?? [names.find((name) => PLATFORMS.get(name) === THIS_PLATFORM) ?? THIS_PLATFORM];
  const unknown = asked.find((name) => name !== 'all' && !PLATFORMS.has(name));
  if (unknown !== undefined)
    throw new Error(`There is no archive for ${unknown}. Pass --platform with ${names.join(', ')} or all.`);
  if (positionals.length > 1) throw new Error(`Name one folder, not ${positionals.join(' and ')}.`);
  const target = path.resolve(positionals[0] ?? '.');
  mkdirSync(target, { recursive: true });
  const scratch = mkdtempSync(path.join(tmpdir(), 'heliotrope-archive-'));
  try {
    const common = path.join(scratch, 'common');
    await writeCommonFiles(common);
    for (const platform of new Set(asked.includes('all') ? names : asked))
      await buildArchive(platform, common, target, values.fast ? 0 : 6);
    writeChecksums(target);
  } finally {
    rmSync(scratch, { recursive: true, force: true });
  }
}

await main().catch((error) => {
  process.stderr.write(`error: ${error.message}\n`);
  process.exitCode = 1;
});
