/** Appends -2, -3 and so on to `stem` until the name is free. Case is ignored, as on macOS and Windows. */
function freeName(stem: string, extension: string, taken: readonly string[]): string {
  const used = new Set(taken.map((name) => name.toLowerCase()));
  for (let number = 1; ; number++) {
    const name = `${stem}${number === 1 ? '' : `-${number}`}${extension}`;
    if (!used.has(name.toLowerCase())) return name;
  }
}

const split = (name: string): readonly [stem: string, extension: string] => {
  const extension = /(\.[^.]+)?(\.(gz|zst))?$/i.exec(name)![0];
  return [name.slice(0, name.length - extension.length), extension];
};

/**
 * Gives an upload one free name in the data folder. Several loose files get a folder.
 * @param paths relative paths, separated by `/`
 * @param begunAs the name under which the same files were partly uploaded
 */
export function uploadPaths(
  paths: readonly string[],
  taken: readonly string[],
  begunAs?: string,
): { name: string; paths: string[] } {
  const [first, ...below] = paths[0]!.split('/') as [string, ...string[]];
  if (paths.length === 1 && below.length === 0) {
    const name = begunAs ?? freeName(...split(first), taken);
    return { name, paths: [name] };
  }
  const isOneFolder = paths.every((path) => path.startsWith(`${first}/`));
  const name = begunAs ?? freeName(isOneFolder ? first : split(first)[0], '', taken);
  return { name, paths: paths.map((path) => `${name}/${isOneFolder ? path.slice(first.length + 1) : path}`) };
}

/** Turns a typed name into a valid one, such as `Bike shop` into `Bike-shop`. Empty if no character can be kept. */
export const normalizeRunName = (typed: string): string =>
  typed
    .normalize('NFKD')
    .replace(/[\p{M}'’]/gu, '')
    .replace(/ß/g, 'ss')
    .replace(/-*[^A-Za-z0-9._-][^A-Za-z0-9._]*/g, '-')
    .replace(/^[._-]+/, '')
    .slice(0, 64)
    .replace(/[.-]+$/, '');

/** A free run name that resembles the name of the data. `latest` is the link to the newest run. */
export function runNameFor(data: string, taken: readonly string[]): string {
  const words = split(data)[0]
    .normalize('NFKD')
    .replace(/\p{M}/gu, '')
    .match(/[A-Za-z0-9]+/g) ?? ['my', 'run'];
  return freeName(words.join('-').slice(0, 48), '', [...taken, 'latest']);
}
