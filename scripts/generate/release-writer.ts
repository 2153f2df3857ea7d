/** Runs a released commit's own commands in a temporary folder, and packs what they stored as a test fixture. */
import { createHash } from 'node:crypto';
import {
  existsSync,
  globSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs';
import { homedir, tmpdir } from 'node:os';
import path from 'node:path';
import { pathToFileURL } from 'node:url';
import { gunzipSync } from 'node:zlib';
import { create } from 'tar';
import type { Manifest } from '../../src/host/backup/backup-folder.ts';
import { CliProcess } from '../../test/compat/cli-process.ts';
import { checkOut, FOLDER_PLACEHOLDER, fixturesOf, RELEASES, type Release, ROOT } from '../../test/compat/releases.ts';

/** Omitted from the fixture: large, and regenerated from the other files. */
const LEFT_OUT = ['runs/.reserve', '**/report.html', '**/trace.json', '**/*-shm', '**/latest'];
/** Preloaded, so that no fixture holds the name of the machine. */
const RENAME_HOST = `import os from 'node:os'; import m from 'node:module'; os.hostname = () => 'fixture'; m.syncBuiltinESMExports();`;

export class Writer {
  readonly folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-fixture-'));
  readonly release: Release;
  readonly #checkout: string;
  readonly #started: CliProcess[] = [];

  constructor(commit: string) {
    const release = RELEASES.find((each) => each.commit === commit);
    if (release === undefined) throw new Error(`Add ${commit} to test/compat/releases.ts first.`);
    this.release = release;
    this.#checkout = checkOut(commit);
    this.write('text.txt', readFileSync(path.join(ROOT, 'data/austen/persuasion.txt'), 'utf8').slice(0, 12_000));
  }

  write(file: string, content: string | Uint8Array): string {
    mkdirSync(path.dirname(path.join(this.folder, file)), { recursive: true });
    writeFileSync(path.join(this.folder, file), content);
    return file;
  }

  readJson(file: string) {
    return JSON.parse(readFileSync(path.join(this.folder, file), 'utf8'));
  }

  remove(...patterns: string[]): void {
    for (const file of globSync(patterns, { cwd: this.folder }))
      rmSync(path.join(this.folder, file), { recursive: true, force: true });
  }

  /** One of the release's own modules, for data that no command can write in a small form. */
  load<Module>(file: string): Promise<Module> {
    return import(pathToFileURL(path.join(this.#checkout, file)).href);
  }

  start(args: readonly string[], environment: NodeJS.ProcessEnv = {}): CliProcess {
    const preload = `--import data:text/javascript,${encodeURIComponent(RENAME_HOST)}`;
    const NODE_OPTIONS = `${preload} ${environment.NODE_OPTIONS ?? ''}`;
    const started = new CliProcess(this.#checkout, this.folder, args, { ...environment, NODE_OPTIONS });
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
    updateBackups(this.folder);
    const file = path.join(fixturesOf(this.release.commit), archive);
    await create({ cwd: this.folder, file, gzip: { level: 9 }, portable: true }, ['.']);
    console.log(`${this.release.commit}/${archive}: ${statSync(file).size} bytes`);
  }

  async close(): Promise<void> {
    await Promise.all(this.#started.map((each) => each.stop()));
    rmSync(this.folder, { recursive: true, force: true });
  }
}

/** A backup's manifest has the size and hash of each file. It must match the files that were edited or left out. */
function updateBackups(folder: string): void {
  for (const found of globSync('*/backup.json', { cwd: folder })) {
    const manifest: Manifest = JSON.parse(readFileSync(path.join(folder, found), 'utf8'));
    const files = manifest.files.flatMap((entry) => {
      const file = path.join(folder, path.dirname(found), 'files', entry.name);
      if (!existsSync(file)) return [];
      const content = readFileSync(file);
      const sha256 = createHash('sha256').update(content).digest('hex');
      return [content.includes(FOLDER_PLACEHOLDER) ? { ...entry, bytes: content.length, sha256 } : entry];
    });
    writeFileSync(path.join(folder, found), `${JSON.stringify({ ...manifest, files })}\n`);
  }
}

/** Replaces the working folder in JSON files and systemd units, and refuses a fixture that names any other folder of this machine. */
function removeMachinePaths(folder: string): void {
  const forbidden = [`${tmpdir()}/`, `${homedir()}/`, ROOT];
  for (const name of readdirSync(folder, { recursive: true, encoding: 'utf8' })) {
    const file = path.join(folder, name);
    if (!statSync(file).isFile()) continue;
    if (/\.(jsonl?|service)$/.test(name))
      writeFileSync(file, readFileSync(file, 'utf8').replaceAll(folder, FOLDER_PLACEHOLDER));
    const content = name.endsWith('.gz') ? gunzipSync(readFileSync(file)) : readFileSync(file);
    // A privacy ledger names its data files, and its head holds its length and hash.
    if (name.endsWith(path.join('privacy', 'ledger.jsonl'))) {
      const head = file.replace(/jsonl$/, 'head');
      const moved = { bytes: content.length, sha256: createHash('sha256').update(content).digest('hex') };
      writeFileSync(head, `${JSON.stringify({ ...JSON.parse(readFileSync(head, 'utf8')), ...moved })}\n`);
    }
    const found = forbidden.find((text) => content.includes(text));
    if (found !== undefined) throw new Error(`${name} holds the path ${found}.`);
  }
}
