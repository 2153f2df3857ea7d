/** Compares the stored run files of runs, for the dashboard and `heliotrope runs compare`. */
import { keyLabel } from './key-names.ts';

/** A computed default, such as 0.005920000000000001, may end in a floating-point error. */
const withoutRoundingError = (value: string): string =>
  /^-?\d+\.\d{12,}(e[-+]?\d+)?$/.test(value) ? String(Number(Number(value).toPrecision(12))) : value;

/**
 * Flattens a run file into dotted keys such as `stop.steps` and `data.sources.0.weight`. Handles only the YAML that Heliotrope writes: one setting
 * per line, two-space indents.
 */
export function settingsOf(yaml: string): ReadonlyMap<string, string> {
  const settings = new Map<string, string>();
  const path: { indent: number; name: string }[] = [];
  const itemCounts = new Map<string, number>();
  const dotted = (): string => path.map((part) => part.name).join('.');
  let valueIndent = Number.POSITIVE_INFINITY;
  for (const line of yaml.split('\n')) {
    // A line of a longer text, such as a prompt, may look like a setting.
    const found = line.search(/\S/) > valueIndent ? null : /^(\s*)(- )?([\w-]+):(?:\s+(.*))?$/.exec(line);
    if (found === null) {
      // A list item or a continuation line belongs to the preceding setting.
      const name = dotted();
      if (line.trim() !== '' && !line.startsWith('#'))
        settings.set(name, `${settings.get(name) ?? ''} ${line.trim()}`.trim());
      continue;
    }
    const [, space = '', dash = '', name = '', value = ''] = found;
    while ((path.at(-1)?.indent ?? -1) >= space.length) path.pop();
    if (dash !== '') {
      const index = itemCounts.get(dotted()) ?? 0;
      itemCounts.set(dotted(), index + 1);
      path.push({ indent: space.length, name: String(index) });
    }
    path.push({ indent: space.length + dash.length, name });
    valueIndent = value === '' ? Number.POSITIVE_INFINITY : space.length + dash.length;
    if (value !== '') settings.set(dotted(), withoutRoundingError(value));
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

/** The difference that makes the runs' losses incomparable, or undefined if they are comparable. */
export function incomparableIn(files: readonly ReadonlyMap<string, string>[]): string | undefined {
  const differing = differences(files);
  return LOSS_SETTINGS.find(([setting]) => differing.some(({ name }) => setting.test(name)))?.[1];
}
