import { isMap, isNode, parseDocument, type YAMLMap } from 'yaml';
import { tidyYaml } from '../../util/formats/yaml-text.ts';
import type { Mode } from '../policy/index.ts';

/** Maps the user-facing mode names to the values in site.yaml. */
export const PLAIN_MODES = {
  off: 'off',
  'sun-only': 'sun',
  'sun-battery': 'sun-and-battery',
  always: 'always',
  waste: 'waste',
} as const satisfies Readonly<Record<string, Mode>>;
export type PlainMode = keyof typeof PLAIN_MODES;

/** Parses either name of a mode; undefined if it is unknown. */
export const modeOf = (text: string): Mode | undefined => {
  const word = text.trim().toLowerCase();
  return Object.entries(PLAIN_MODES).find((names) => (names as readonly string[]).includes(word))?.[1];
};

/** Sets `policy.mode` in a valid site file, preserving all other text, comments and line endings. */
export function withMode(source: string, mode: Mode): string {
  const text = tidyYaml(source);
  const document = parseDocument(text);
  const node = document.getIn(['policy', 'mode'], true);
  if (isNode(node) && node.range) {
    const [start, end] = node.range;
    return source.slice(0, start) + mode + source.slice(start + text.slice(start, end).trimEnd().length);
  }
  const policy = document.get('policy', true);
  const [map, entry] = isMap(policy)
    ? [policy, `mode: ${mode}`]
    : [document.contents as YAMLMap, `policy: { mode: ${mode} }`];
  const [start, end] = map.range!;
  const insert = (at: number, added: string): string => source.slice(0, at) + added + source.slice(at);
  if (map.flow) return insert(start + 1, ` ${entry}${map.items.length === 0 ? ' ' : ','}`);
  const lineEnd = /\r\n?|\n/.exec(source)?.[0] ?? '\n';
  const indent = /^ */.exec(text.slice(text.lastIndexOf('\n', start) + 1))![0];
  return insert(end, `${text[end - 1] === '\n' ? '' : lineEnd}${indent}${entry}${lineEnd}`);
}
