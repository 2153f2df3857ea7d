/**
 * Renders chat templates for runs that began with versions 1 to 4 of the text reader, which keep their tokens. They use
 * the Jinja library's own interpreter, whose text differs from that of `transformers` for some templates and values.
 * The library therefore stays at 0.5.11: later versions scope macros and round numbers differently.
 */
import { Template } from '@huggingface/jinja';

/** The library has no `reject` filter, which Qwen3-Coder uses in a loop. */
const REJECTING_LOOP = /(for (\w+) in [\w.()]+) *\| *reject\(["']in["'], *(\w+)\)(?= *-?%\})/g;
/** The library's `strftime_now` can be overridden only from inside the template. */
const CLOCK = '{% set strftime_now = heliotrope_date %}\n';
/** The library's `string` filter prints JavaScript's literals. Qwen3.5 and LFM2 write tool arguments with it. */
const PYTHON_STRING = `{% macro heliotrope_string(value) %}{% if value is boolean %}{{ 'True' if value else 'False' }}\
{% elif value is none %}None{% else %}{{ value | string }}{% endif %}{% endmacro %}\n`;

export type Render = (variables: Readonly<Record<string, unknown>>) => string;

/** @param isV4 whether the `string` filter prints booleans and None as Python does */
export function earlierRenderer(source: string, isV4: boolean): Render {
  const template = new Template(
    (isV4 ? PYTHON_STRING : '') + CLOCK + source.replace(REJECTING_LOOP, '$1 if $2 not in $3'),
  );
  if (isV4) usePythonStrings(template.parsed.body.slice(1));
  return ({ strftime_now: date, ...variables }) => template.render({ ...variables, heliotrope_date: date });
}

/** Rewrites each `x | string` in a syntax tree as a call of {@link PYTHON_STRING}. */
function usePythonStrings(node: unknown): void {
  if (typeof node !== 'object' || node === null) return;
  for (const child of node instanceof Map ? node.values() : Object.values(node)) usePythonStrings(child);
  const { type, filter, operand } = node as { type?: string; filter?: { value?: string }; operand?: unknown };
  if (type === 'FilterExpression' && filter?.value === 'string')
    Object.assign(node, { type: 'CallExpression', callee: { ...filter, value: 'heliotrope_string' }, args: [operand] });
}
