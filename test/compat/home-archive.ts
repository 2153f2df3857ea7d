/** Stand-ins for `home.tar.gz`, shared by the script that writes it and the test that opens it. */
import { mkdirSync, writeFileSync } from 'node:fs';
import path from 'node:path';

function write(file: string, text: string): void {
  mkdirSync(path.dirname(file), { recursive: true });
  writeFileSync(file, text, { mode: 0o755 });
}

/** The manifest and file list of an archive's program, around one small file. The real one has hundreds of megabytes. */
export function writeProgram(folder: string, version: string): string {
  write(path.join(folder, 'package.json'), JSON.stringify({ version, build: version }));
  write(path.join(folder, 'dist/cli/main.js'), version);
  write(path.join(folder, 'file-sizes.json'), JSON.stringify({ 'dist/cli/main.js': version.length }));
  return folder;
}

/** Fills a folder for PATH with commands that only log their calls, so that no real service changes. @returns the log */
export function writeServiceManager(folder: string): string {
  const log = path.join(folder, 'calls');
  write(log, '');
  for (const name of ['systemctl', 'loginctl', 'test'])
    write(path.join(folder, name), `#!/bin/sh\necho ${name} "$@" >> '${log}'\n`);
  return log;
}
