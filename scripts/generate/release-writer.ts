/** Runs a released commit's own commands in a temporary folder, and packs what they stored as a test fixture. */
import { globSync, mkdirSync, mkdtempSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { homedir, tmpdir } from 'node:os';
import path from 'node:path';
import { gunzipSync } from 'node:zlib';
import { create } from 'tar';
import { CliProcess } from '../../test/compat/cli-process.ts';
import { checkOut, FOLDER_PLACEHOLDER, fixturesOf, ROOT } from '../../test/compat/releases.ts';

/** Omitted from the fixture: large, and regenerated from the other files. */
const LEFT_OUT = ['**/report.html', '**/trace.json', '**/*-shm', '**/latest'];
/** Preloaded, so that no fixture holds the name of the machine. */
const RENAME_HOST = `import os from 'node:os'; import m from 'node:module'; os.hostname = () => 'fixture'; m.syncBuiltinESMExports();`;

export class Writer {
  readonly folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-fixture-'));
  readonly #commit: string;
  readonly #checkout: string;
  readonly #started: CliProcess[] = [];

  constructor(commit: string) {
    this.#commit = commit;
    this.#checkout = checkOut(commit);
    this.write('text.txt', readFileSync(path.join(ROOT, 'data/austen/persuasion.txt'), 'utf8').slice(0, 12_000));
  }

  write(file: string, content: string | Uint8Array): string {
    mkdirSync(path.dirname(path.join(this.folder, file)), { recursive: true });
    writeFileSync(path.join(this.folder, file), content);
    return file;
  }

  remove(...patterns: string[]): void {
    for (const file of globSync(patterns, { cwd: this.folder }))
      rmSync(path.join(this.folder, file), { recursive: true, force: true });
  }

  start(args: readonly string[], environment: NodeJS.ProcessEnv = {}): CliProcess {
    const NODE_OPTIONS = `--import data:text/javascript,${encodeURIComponent(RENAME_HOST)}`;
    const started = new CliProcess(this.#checkout, this.folder, args, { NODE_OPTIONS, ...environment });
    this.#started.push(started);
    return started;
  }

  async json(args: readonly string[], environment: NodeJS.ProcessEnv = {}) {
    return JSON.parse(await this.start([...args, '--json'], environment).succeeds());
  }

  /** Writes the working folder and `expected` as an archive among the commit's fixtures. */
  async pack(archive: string, expected: object): Promise<void> {
    this.write('expected.json', JSON.stringify(expected, null, 2));
    this.remove(...LEFT_OUT);
    removeMachinePaths(this.folder);
    const file = path.join(fixturesOf(this.#commit), archive);
    await create({ cwd: this.folder, file, gzip: { level: 9 }, portable: true }, ['.']);
    console.log(`${this.#commit}/${archive}: ${statSync(file).size} bytes`);
  }

  async close(): Promise<void> {
    await Promise.all(this.#started.map((each) => each.stop()));
    rmSync(this.folder, { recursive: true, force: true });
  }
}

/** Replaces the working folder in status files, and refuses a fixture that names any other folder of this machine. */
function removeMachinePaths(folder: string): void {
  const forbidden = [`${tmpdir()}/`, `${homedir()}/`, ROOT];
  for (const name of globSync(['**/*', '**/.*/**'], { cwd: folder })) {
    const file = path.join(folder, name);
    if (!statSync(file).isFile()) continue;
    if (name.endsWith('.json')) writeFileSync(file, readFileSync(file, 'utf8').replaceAll(folder, FOLDER_PLACEHOLDER));
    const content = name.endsWith('.gz') ? gunzipSync(readFileSync(file)) : readFileSync(file);
    const found = forbidden.find((text) => content.includes(text));
    if (found !== undefined) throw new Error(`${name} holds the path ${found}.`);
  }
}
