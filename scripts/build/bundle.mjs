/**
 * Bundles the program for the installed package and the tests. A run starts many processes and threads,
 * and loading about 1,000 separate modules would be most of what each of them costs.
 *
 * Each file that starts a process or thread is written to its own path in `dist/`, and imports the rest from
 * `dist/chunks/`. In a package, these files replace the compiler's, whose other modules remain for library imports.
 * The package also ships every dependency with its license. This file must run on Node 20.
 *
 * Usage: node scripts/build/bundle.mjs [--package]
 */
import { existsSync, mkdirSync, readdirSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { ROOT } from '../../bin/runtime.mjs';

const { posix } = path;
const SOURCE = path.join(ROOT, 'src');
const OUTPUT = path.join(ROOT, 'dist');
const CHUNKS = 'chunks';

export const BUNDLED_CLI = path.join(OUTPUT, 'cli/main.js');

/**
 * Sharing code among all entries splits it into hundreds of chunks, and each costs about 1 ms to load. So the commands
 * and threads that every run starts are bundled alone.
 */
const OWN_COMMANDS = ['train', 'serve', 'join'];
const OWN_THREADS = /\/(trainer|exchange|aggregation)-thread\.ts$/;
/** All bundles and the library share this module, so that a plug-in throws the `HelioError` that the CLI catches. */
const ERRORS = 'util/errors.ts';
/** Packages that load native code, WebAssembly or threads from their own folder, or that few commands need. */
const EXTERNAL = /^(onnxruntime-|(highs|pino|pg|mqtt|selfsigned|bufferutil|utf-8-validate)$|@(aws-sdk|jsquash)\/)/;

/** @type {(file: string) => string} */
const withSlashes = (file) => file.replaceAll(path.sep, '/');

/** The files that run as a process or worker thread. A module with such a name that exports values only starts one. */
function threadsAndProcesses() {
  return readdirSync(SOURCE, { recursive: true, encoding: 'utf8' })
    .map(withSlashes)
    .filter((file) => /-(thread|process)\.ts$/.test(file) && !file.startsWith('island/browser/'))
    .filter((file) => !/^export (?!type |interface )/m.test(readFileSync(path.join(SOURCE, file), 'utf8')));
}

/**
 * Gives each module the location of its compiled file, which bundling would replace with that of its chunk. The
 * location is relative to the chunk, so the package can be moved.
 *
 * @type {import('rolldown').Plugin}
 */
const keepLocations = {
  name: 'keep-locations',
  transform: {
    filter: { id: { exclude: /node_modules|^\0/ }, code: 'import.meta.' },
    handler(code, id) {
      const file = withSlashes(path.relative(SOURCE, id)).replace(/\.ts$/, '.js');
      const folder = `\${import.meta.dirname}/%DIST%/${posix.dirname(file)}`;
      return code
        .replaceAll('import.meta.url', `new URL('%DIST%/${file}', import.meta.url).href`)
        .replaceAll('import.meta.dirname', `process.getBuiltinModule('node:path').resolve(\`${folder}\`)`);
    },
  },
  renderChunk: (code, { fileName }) => code.replaceAll('%DIST%', posix.dirname(fileName).replace(/[^/]+/g, '..')),
};

/** @type {import('rolldown').Plugin} */
const shareErrors = {
  name: 'share-errors',
  resolveId: {
    filter: { id: /\/errors\.ts$/ },
    handler: (name, importer) =>
      importer !== undefined && path.resolve(importer, '..', name) === path.join(SOURCE, ERRORS)
        ? { id: '%DIST%/util/errors.js', external: true }
        : undefined,
  },
};

/**
 * An `import` of `node:http` reads all its exports, and one of them loads Node's `fetch` library, which takes 30 ms.
 *
 * @type {import('rolldown').Plugin}
 */
const requireHttp = {
  name: 'require-http',
  resolveId: { filter: { id: /^(node:)?http$/ }, handler: () => '\0http.cjs' },
  load: { filter: { id: /^\0http\.cjs$/ }, handler: () => "module.exports = process.getBuiltinModule('node:http');" },
};

/**
 * Makes the CLI for one command: `load-program.ts` loads only the file of the command that is invoked.
 *
 * @type {(command: string) => import('rolldown').Plugin}
 */
const onlyCommand = (command) => ({
  name: 'only-command',
  transform: {
    filter: { id: /[\\/]cli[\\/]load-program\.ts$/ },
    handler: (code) =>
      `import * as invoked from './commands/${command}.ts';\n${code.replace(/import\('\.\/commands\/[\w-]+\.ts'\)/g, 'invoked')}`,
  },
});

/** Zod would generate a parser for each schema, which takes longer than all the parsing of a short run. */
const MAIN = `#!/usr/bin/env node
globalThis.__zod_globalConfig = { jitless: true };
const command = ${JSON.stringify(OWN_COMMANDS)}.find((name) => name === process.argv[2]) ?? 'any';
await import(\`../${CHUNKS}/\${command}-command.js\`);
`;

/** @type {(files: readonly string[]) => Record<string, string>} */
const atOwnPaths = (files) => Object.fromEntries(files.map((file) => [file.replace(/\.ts$/, ''), file]));

/**
 * @param {Record<string, string>} entries paths in `src/`, by their path in `dist/` without the extension
 * @param {readonly import('rolldown').Plugin[]} plugins
 * @returns {Promise<[name: string, code: string][]>}
 */
async function filesOf(entries, plugins = []) {
  const { build } = await import('rolldown');
  const { output } = await build({
    cwd: SOURCE,
    input: entries,
    platform: 'node',
    external: EXTERNAL,
    plugins: [keepLocations, shareErrors, requireHttp, ...plugins],
    write: false,
    // A module that one command imports on demand may be a static import of another.
    checks: { ineffectiveDynamicImport: false, importIsUndefined: false, pluginTimings: false },
    experimental: { attachDebugInfo: 'none' },
    output: {
      chunkFileNames: `${CHUNKS}/[name]-[hash].js`,
      comments: { legal: true, annotation: false, jsdoc: false },
      // V8 stores an ASCII source in half the memory. Names and lines are kept for stack traces.
      minify: { compress: false, mangle: false, codegen: { removeWhitespace: false, asciiOnly: true } },
    },
  });
  return output.map(({ fileName, code }) => [fileName, code]);
}

/**
 * Leaves an unchanged file alone, and never shows a partial one to a program that is running from `dist/`.
 *
 * @type {(file: string, text: string) => void}
 */
function update(file, text) {
  if (existsSync(file) && readFileSync(file, 'utf8') === text) return;
  mkdirSync(path.dirname(file), { recursive: true });
  writeFileSync(`${file}.${process.pid}.tmp`, text);
  renameSync(`${file}.${process.pid}.tmp`, file);
}

/**
 * @param {{ isPackage?: boolean, output?: string }} options In a clone, `run-command.js` lets the tests run many
 *   commands in one process. In a package, that path is a module of the library.
 */
export async function bundle({ isPackage = false, output = OUTPUT } = {}) {
  const entries = threadsAndProcesses();
  const shared = [...(isPackage ? [] : ['cli/run-command.ts']), ...entries.filter((file) => !OWN_THREADS.test(file))];
  const bundles = await Promise.all([
    filesOf(atOwnPaths([ERRORS])),
    filesOf({ ...atOwnPaths(shared), [`${CHUNKS}/any-command`]: 'cli/main.ts' }),
    ...OWN_COMMANDS.map((name) => filesOf({ [`${CHUNKS}/${name}-command`]: 'cli/main.ts' }, [onlyCommand(name)])),
    ...entries.filter((file) => OWN_THREADS.test(file)).map((file) => filesOf(atOwnPaths([file]))),
  ]);
  const files = new Map([
    // Without a package.json of its own, each import would parse the large one of the project.
    ['package.json', readFileSync(path.join(SOURCE, 'package.json'), 'utf8')],
    ...bundles.flat(),
    ['cli/main.js', MAIN],
  ]);
  for (const [name, text] of files) update(path.join(output, name), text);
  for (const name of readdirSync(path.join(output, CHUNKS)))
    if (name.endsWith('.js') && !files.has(`${CHUNKS}/${name}`))
      rmSync(path.join(output, CHUNKS, name), { force: true });
}

if (import.meta.main ?? process.argv[1] === import.meta.filename)
  await bundle({ isPackage: process.argv.includes('--package') });
