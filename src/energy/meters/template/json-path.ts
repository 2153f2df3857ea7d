/**
 * One step of a JSON path such as `a.b[0].c`, `Body.Data.Inverters.1.SOC`,
 * `consumption[measurementType=net-consumption].wNow` or `["em:0"].total_act_power`: a name, an index, a filter on a
 * field's value, or `[*]` for every element of a list or object.
 */
export type Step =
  | { readonly kind: 'name'; readonly name: string }
  | { readonly kind: 'index'; readonly index: number }
  | { readonly kind: 'every' }
  | { readonly kind: 'where'; readonly field: string; readonly value: string };

const MAX_STEPS = 20;
const STEP =
  /\.?([\p{L}\p{N}_-]+)|\[(\d{1,6})\]|\["([^"\]]{1,200})"\]|\[([\p{L}\p{N}_-]{1,100})=([\p{L}\p{N} _.:-]{1,200})\]|\[\*\]/uy;

/** @returns undefined for an invalid path */
export function parsePath(text: string): readonly Step[] | undefined {
  const steps: Step[] = [];
  STEP.lastIndex = 0;
  for (let at = 0; at < text.length; at = STEP.lastIndex) {
    STEP.lastIndex = at;
    const match = STEP.exec(text);
    if (match === null || steps.length === MAX_STEPS) return undefined;
    const [whole, name, index, quoted, field, value] = match;
    if (name !== undefined && whole.startsWith('.') === (at === 0)) return undefined;
    if (name !== undefined || quoted !== undefined) steps.push({ kind: 'name', name: (name ?? quoted)! });
    else if (index !== undefined) steps.push({ kind: 'index', index: Number(index) });
    else if (field === undefined) steps.push({ kind: 'every' });
    else steps.push({ kind: 'where', field, value: value! });
  }
  return steps.length === 0 ? undefined : steps;
}

/** The first match, or undefined. */
export const at = (document: unknown, steps: readonly Step[]): unknown => matches(document, steps)[0];

/** Every match. A field that does not exist is an undefined entry; an empty or null list has no entries. */
export const matches = (document: unknown, steps: readonly Step[]): readonly unknown[] =>
  steps.reduce<readonly unknown[]>((nodes, step) => nodes.flatMap((node) => next(node, step)), [document]);

function next(node: unknown, step: Step): readonly unknown[] {
  if (node === null) return step.kind === 'every' ? [] : [undefined];
  // Some devices report a single channel as a plain number, and several channels as a list.
  if (typeof node === 'number' && step.kind === 'index' && step.index === 0) return [node];
  if (typeof node !== 'object') return [undefined];
  if (step.kind === 'every') return Object.values(node);
  if (step.kind === 'where') {
    const { field, value } = step;
    const has = (item: unknown): boolean =>
      typeof item === 'object' && item !== null && String(own(item, field)) === value;
    return Array.isArray(node) ? node.filter(has) : [node].filter(has);
  }
  return [own(node, step.kind === 'index' ? String(step.index) : step.name)];
}

const own = (node: object, name: string): unknown =>
  Object.hasOwn(node, name) ? (node as Record<string, unknown>)[name] : undefined;
