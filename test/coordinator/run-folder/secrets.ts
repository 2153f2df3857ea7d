import { readdirSync, readFileSync, statSync } from 'node:fs';
import path from 'node:path';
import { findSecrets, type SecretName, secretFile } from '../../../src/coordinator/run-folder/run-secrets.ts';

/** The text of one of a run's secrets, wherever it is kept. */
export const readSecret = (folder: string, name: SecretName): string =>
  readFileSync(secretFile(folder, name), 'utf8').trim();

/** Every file below a folder, following symbolic links as `zip -r` does. */
export const filesBelow = (folder: string): readonly string[] =>
  readdirSync(folder, { recursive: true, encoding: 'utf8' })
    .filter((name) => statSync(path.join(folder, name), { throwIfNoEntry: false })?.isFile() === true)
    .toSorted();

/** A run's keys and token by file name. For a PEM file, the end of its first line, which holds key material. */
export function secretTexts(folder: string): Record<string, string> {
  const secrets = findSecrets(folder)!;
  const names = filesBelow(secrets).filter((name) => /\.(key|pem|admin)$/.test(name));
  return Object.fromEntries(
    names.map((name) => {
      const text = readFileSync(path.join(secrets, name), 'utf8').trim();
      return [name, text.startsWith('-----') ? text.split(/\r?\n/)[1]!.slice(-16) : text];
    }),
  );
}

/** `FILE: NAME` for each of `secrets`, and for any private key, that occurs in a file below `folder`. */
export function leaksIn(folder: string, secrets: Readonly<Record<string, string>>): readonly string[] {
  const wanted = Object.entries({ ...secrets, 'a private key': 'PRIVATE KEY' });
  return filesBelow(folder).flatMap((file) => {
    const bytes = readFileSync(path.join(folder, file));
    return wanted.filter(([, text]) => bytes.includes(text)).map(([name]) => `${file}: ${name}`);
  });
}
