import path from 'node:path';

/** The name of the data's folder or file, in the characters that a run's name may have. */
export function runNameOf(place: string): string {
  const ascii = path.parse(place).name.normalize('NFKD').replace(/\p{M}/gu, '');
  const name = (ascii.match(/[A-Za-z0-9]+/g) ?? []).join('-').slice(0, 48);
  // `latest` is the link to the newest run.
  return name === '' || name === 'latest' ? 'my-run' : name;
}
