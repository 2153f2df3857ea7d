import type { Curve } from '../../../src/api-schemas/history.ts';
import { keyLabel } from '../../../src/config/key-names.ts';

/**
 * The x value at which the loss first reached `loss`, interpolated linearly between evaluations. Null if it never did
 * or x is unknown.
 */
export function xAtLoss(
  losses: Curve['validationLoss'],
  xValues: readonly (number | null)[],
  loss: number,
): number | null {
  let before: readonly [loss: number, x: number] | undefined;
  for (const [i, value] of losses.entries()) {
    const x = xValues[i];
    if (value === null || x === null || x === undefined) continue;
    if (value <= loss) {
      if (before === undefined) return x;
      const [higher, earlier] = before;
      return earlier + ((higher - loss) / (higher - value)) * (x - earlier);
    }
    before = [value, x];
  }
  return null;
}

/**
 * Flattens a run file into dotted keys such as `stop.steps`. Handles only the YAML that Heliotrope writes: one setting
 * per line, two-space indents.
 */
export function settingsOf(yaml: string): ReadonlyMap<string, string> {
  const settings = new Map<string, string>();
  const path: { indent: number; name: string }[] = [];
  for (const line of yaml.split('\n')) {
    const found = /^(\s*)(?:- )?([\w-]+):\s*(.*)$/.exec(line);
    if (found === null) {
      // A list item or a continuation line belongs to the preceding setting.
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

/** The settings that differ between the files, by their standard names. */
export function differences(
  files: readonly ReadonlyMap<string, string>[],
): readonly { name: string; values: readonly (string | null)[] }[] {
  const names = [...new Set(files.flatMap((file) => [...file.keys()]))];
  return names
    .map((name) => ({ name: keyLabel(name), values: files.map((file) => file.get(name) ?? null) }))
    .filter(({ values }) => new Set(values).size > 1)
    .toSorted((a, b) => (a.name < b.name ? -1 : 1));
}

/** The settings that decide what a validation loss means. A base model brings its own tokenizer. */
const LOSS_SETTINGS = [
  [/^data(\.|$)/, 'data'],
  [/^tokenizer\./, 'tokenizers'],
  [/^model\.base$/, 'base models, whose tokenizers may differ'],
  [/^evaluation\.tokens$/, 'validation sets'],
] as const;

/** What differs between runs whose losses are not comparable, or undefined if they are comparable. */
export function incomparableIn(files: readonly ReadonlyMap<string, string>[]): string | undefined {
  const differing = differences(files);
  return LOSS_SETTINGS.find(([setting]) => differing.some(({ name }) => setting.test(name)))?.[1];
}
