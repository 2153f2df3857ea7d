/**
 * Builds the dashboard (`web/`) into `dist/web` if the build is missing or older than its sources. An installed package
 * ships with the build.
 *
 * Usage: node scripts/build/build-web.mjs [--force]
 */
import { existsSync, mkdirSync, readdirSync, readFileSync, renameSync, rmSync, statSync, writeFileSync } from 'node:fs';
import path from 'node:path';

const root = path.resolve(import.meta.dirname, '../..');
const folder = path.join(root, 'dist/web');
/** The bundle's inputs. A change to any of them triggers a rebuild. */
const SOURCES = [
  ...['web', 'src/util/format.ts', 'src/coordinator/run/views/island-page.ts', 'src/api/schemas', 'package-lock.json'],
  // Used by the browser island.
  ...[
    'src/island',
    'src/ml',
    'src/exchange/outer',
    'src/exchange/protocol',
    'src/energy',
    'src/util/errors.ts',
    'src/util/remote-calls.ts',
  ],
];
/** A build older than this is assumed to have crashed. */
const BUILD_TIMEOUT_MS = 120_000;

/** The latest modification time under a path, in ms. */
function changedMs(name) {
  const file = path.join(root, name);
  const stat = statSync(file);
  if (!stat.isDirectory()) return stat.mtimeMs;
  const entries = readdirSync(file).filter((entry) => entry !== 'node_modules');
  return Math.max(stat.mtimeMs, ...entries.map((entry) => changedMs(path.join(name, entry))));
}

/** Whether the build is up to date. Always true without sources, as in an installed package. */
export function isWebCurrent() {
  const built = path.join(folder, 'report.html');
  if (!existsSync(path.join(root, 'web/vite.config.ts'))) return true;
  // Two builds that start at once can leave only the report.
  if (!existsSync(path.join(folder, 'index.html'))) return false;
  return existsSync(built) && statSync(built).mtimeMs >= Math.max(...SOURCES.map(changedMs));
}

/**
 * A Vite plugin that lets several builds share the compiled Svelte components. Svelte's plugin has no cache of its own,
 * and compiling is most of a build's time.
 */
function compileOnce() {
  const results = new Map();
  return {
    name: 'compile-once',
    configResolved({ plugins }) {
      const { transform } = plugins.find(({ name }) => name === 'vite-plugin-svelte:compile');
      const compile = transform.handler;
      transform.handler = function (code, id, ...rest) {
        if (!results.has(id)) results.set(id, compile.call(this, code, id, ...rest));
        return results.get(id);
      };
    },
  };
}

/** @throws Error when the sources do not build */
export async function buildWeb({ force = false } = {}) {
  if (!force && isWebCurrent()) return;
  const building = `${folder}.building`;
  if (existsSync(building) && Date.now() - statSync(building).mtimeMs < BUILD_TIMEOUT_MS) return finished(building);
  mkdirSync(building, { recursive: true });
  try {
    const vite = await import('vite');
    const shared = { configFile: path.join(root, 'web/vite.config.ts'), plugins: [compileOnce()] };
    const build = (options) => vite.build({ ...shared, ...options });
    await build({
      logLevel: force ? 'info' : 'error',
      build: { outDir: building, emptyOutDir: true },
    });
    await buildReport(build, building);
    // Swap in the finished build, so that a page never loads a partial one.
    rmSync(folder, { recursive: true, force: true });
    renameSync(building, folder);
  } finally {
    rmSync(building, { recursive: true, force: true });
  }
}

/** Builds the same pages as a single HTML file, in which each run embeds its data (`src/coordinator/run/views/write-report.ts`). */
async function buildReport(build, folder) {
  const outDir = `${folder}/report`;
  await build({
    logLevel: 'error',
    build: {
      outDir,
      emptyOutDir: true,
      copyPublicDir: false,
      cssCodeSplit: false,
      assetsInlineLimit: 2 ** 20,
      rollupOptions: { input: path.join(root, 'web/index.html'), output: { codeSplitting: false } },
    },
  });
  const read = (name) => readFileSync(path.join(outDir, name), 'utf8');
  const assets = readdirSync(path.join(outDir, 'assets')).map((name) => `assets/${name}`);
  const [script, style] = ['.js', '.css'].map((kind) => read(assets.find((name) => name.endsWith(kind))));
  const page = read('index.html')
    .replace(/<link rel="(?:icon|stylesheet)"[^>]*>/g, '')
    .replace(/<script type="module"[^>]*><\/script>/, '')
    .replace('</head>', () => `<style>${style}</style></head>`)
    .replace(
      '</body>',
      () => `<!--saved--><script type="module">${script.replaceAll('</script', '<\\/script')}</script></body>`,
    );
  writeFileSync(path.join(folder, 'report.html'), page);
  rmSync(outDir, { recursive: true });
}

/** Waits for another process to finish its build. */
async function finished(building) {
  const untilMs = Date.now() + BUILD_TIMEOUT_MS;
  while (existsSync(building) && Date.now() < untilMs) await new Promise((resolve) => setTimeout(resolve, 200));
}

if (import.meta.main ?? process.argv[1] === import.meta.filename)
  await buildWeb({ force: process.argv.includes('--force') });
