import type { ThinLink } from '../protocol/thin-link.ts';
import { followLinks } from './adaptive-compression.ts';
import { training } from './due.ts';
import type { Event } from './events.ts';
import { isTooOld, lateOf, mayBeLate, mayComeLate } from './late-updates.ts';
import { entriesOf, entryOf, mapFrom, withEntry, withoutEntry } from './persistent-map.ts';
import { pullFor } from './secure-sum.ts';
import type { Arrived, LateUpdate } from './state.ts';
import type { Step } from './step.ts';

/** Requests updates that the current merge will not wait for. @param thin overrides the upload plan for this request */
export function askLate(step: Step, index: number, names: readonly string[], thin?: ThinLink): void {
  const fragment = step.state.fragments[index]!;
  const asked = { sinceMs: step.nowMs, version: fragment.version };
  step.fragment(index, { late: names.reduce((late, name) => withEntry(late, name, asked), lateOf(fragment)) });
  for (const name of names) {
    const island = step.islandOf(name);
    step.island(name, { expected: island.expected.with(index, false), due: island.due.with(index, null) });
    step.send(name, pullFor(step.state.fragments[index]!, index, { ...island, thin: thin ?? island.thin })!);
  }
}

export function lateArrives(
  step: Step,
  { island, fragment: index, version }: Event & { readonly kind: 'contributed' },
  arrived: Arrived,
): void {
  const late = lateOf(step.state.fragments[index]!);
  const asked = entryOf(late, island)!;
  const entry = { ...asked, arrived: { ...arrived, base: version } };
  step.fragment(index, {
    late: asked.isWhole === true ? withoutEntry(late, island) : withEntry(late, island, entry),
  });
}

/**
 * Marks the islands that missed a pull as late. This happens at the timeout, not at the merge, because their updates
 * may arrive while relays or peers still aggregate the others.
 *
 * @param missing islands that were asked for an update and have not delivered it
 */
export function turnOutLate(step: Step, index: number, missing: readonly string[], sinceMs: number): void {
  if (missing.length === 0 || !mayBeLate(step.settings.outer)) return;
  const fragment = step.state.fragments[index]!;
  const asked = { sinceMs, version: fragment.version };
  const late = mayComeLate(step.settings)
    ? missing.map((name) => [name, asked] as const)
    : lateOnSlowLinks(step, index, missing, asked);
  if (late.length > 0) step.fragment(index, { late: mapFrom([...entriesOf(lateOf(fragment)), ...late]) });
}

/** For runs that upload full parameters: only islands whose link has turned out slow may be late. */
function lateOnSlowLinks(
  step: Step,
  index: number,
  missing: readonly string[],
  asked: LateUpdate,
): readonly (readonly [string, LateUpdate])[] {
  const wereThin = new Set(missing.filter((name) => step.islandOf(name).thin !== undefined));
  return followLinks(step, index, training(step.state)).flatMap(({ name, thin }) =>
    thin === undefined || !missing.includes(name)
      ? []
      : [[name, { ...asked, ...(wereThin.has(name) ? {} : { isWhole: true }) }] as const],
  );
}

/** After a merge, drops the late updates that it included and those that are too stale. */
export function settleLate(step: Step, index: number, merged: ReadonlySet<string>): void {
  const fragment = step.state.fragments[index]!;
  const isOver = (name: string, one: LateUpdate): boolean =>
    merged.has(name) || (one.arrived !== undefined && isTooOld(one, fragment));
  const before = entriesOf(lateOf(fragment));
  if (before.length > 0) step.fragment(index, { late: mapFrom(before.filter(([name, one]) => !isOver(name, one))) });
}

/**
 * Drops failed late updates and marks their islands as due: an island reports that only once, possibly while it was
 * late.
 */
export function reopenLate(step: Step, index: number, names: readonly string[]): void {
  for (const name of names) {
    const late = lateOf(step.state.fragments[index]!);
    if (entryOf(late, name) === undefined) continue;
    step.fragment(index, { late: withoutEntry(late, name) });
    step.island(name, { due: step.islandOf(name).due.with(index, step.nowMs) });
  }
}

/**
 * Drops a disconnected island's late updates that were in flight or held by its relay, as one missing part would fail
 * the relay's sum.
 */
export function forgetLate(step: Step, name: string): void {
  for (const [index, fragment] of step.state.fragments.entries()) {
    const entry = entryOf(lateOf(fragment), name);
    if (entry !== undefined && (entry.arrived === undefined || entry.arrived.relay !== undefined))
      step.fragment(index, { late: withoutEntry(lateOf(fragment), name) });
  }
}
