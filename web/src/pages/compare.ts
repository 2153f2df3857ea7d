import type { Curve } from '../../../src/report/api/history.ts';

/** What a run had spent when its loss first was this low; between two measurements along the line. Null when it never was, or the effort is not known. */
export function effortAt(
  losses: Curve['validationLoss'],
  efforts: readonly (number | null)[],
  loss: number,
): number | null {
  let before: readonly [loss: number, effort: number] | undefined;
  for (const [i, value] of losses.entries()) {
    const effort = efforts[i];
    if (value === null || effort === null || effort === undefined) continue;
    if (value <= loss) {
      if (before === undefined) return effort;
      const [higher, earlier] = before;
      return earlier + ((higher - loss) / (higher - value)) * (effort - earlier);
    }
    before = [value, effort];
  }
  return null;
}

/** The settings of a run file by their path, as `training.steps`. It is YAML as this project writes it: one setting a line, indented by two. */
export function settingsOf(yaml: string): ReadonlyMap<string, string> {
  const settings = new Map<string, string>();
  const path: { indent: number; name: string }[] = [];
  for (const line of yaml.split('\n')) {
    const found = /^(\s*)(?:- )?([\w-]+):\s*(.*)$/.exec(line);
    if (found === null) {
      // An item of a list, or a text over several lines: it belongs to the setting above.
      const name = path.map((part) => part.name).join('.');
      if (line.trim() !== '' && !line.startsWith('#'))
        settings.set(name, `${settings.get(name) ?? ''} ${line.trim()}`.trim());
      continue;
    }
    const [, space, name, value] = found as unknown as [string, string, string, string];
    while ((path.at(-1)?.indent ?? -1) >= space.length) path.pop();
    path.push({ indent: space.length, name });
    if (value !== '') settings.set(path.map((part) => part.name).join('.'), value);
  }
  return settings;
}

/** Settings that are not the same in all files. */
export function differences(
  files: readonly ReadonlyMap<string, string>[],
): readonly { name: string; values: readonly (string | null)[] }[] {
  const names = [...new Set(files.flatMap((file) => [...file.keys()]))].toSorted();
  return names
    .map((name) => ({ name, values: files.map((file) => file.get(name) ?? null) }))
    .filter(({ values }) => new Set(values).size > 1);
}
