import type { ThinLink } from '../protocol/thin-link.ts';
import { followLinks } from './adaptive-compression.ts';
import { training } from './due.ts';
import type { Event } from './events.ts';
import { isTooOld, lateOf, mayBeLate, mayComeLate } from './late-updates.ts';
import { entriesOf, entryOf, mapFrom, withEntry, withoutEntry } from './persistent-map.ts';
import { pullFor } from './secure-sum.ts';
import type { Arrived, LateUpdate } from './state.ts';
import type { Step } from './step.ts';

/** Late updates from one merge to the next: who is asked for one, what comes of it, and what a merge leaves (`late-updates.ts`). */

/** The others do not wait for them any more. @param thin how they hand in this once */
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
 * A merge waits no longer. Who was waited for in vain is late from now on, and not only from the merge on: its update may come while relays or islands add up the others.
 *
 * @param missing who was asked to hand in, and has not
 */
export function turnOutLate(step: Step, index: number, missing: readonly string[], sinceMs: number): void {
  if (missing.length === 0 || !mayBeLate(step.settings.outer)) return;
  const fragment = step.state.fragments[index]!;
  const asked = { sinceMs, version: fragment.version };
  const late = mayComeLate(step.settings)
    ? missing.map((name) => [name, asked] as const)
    : thinOf(step, index, missing, asked);
  if (late.length > 0) step.fragment(index, { late: mapFrom([...entriesOf(lateOf(fragment)), ...late]) });
}

/** Where the others hand in parameters: those whose link has turned out to be thin. */
function thinOf(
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

/** A merge that was decided: what is in it is late no more, nor what took too long. */
export function settleLate(step: Step, index: number, merged: ReadonlySet<string>): void {
  const fragment = step.state.fragments[index]!;
  const isOver = (name: string, one: LateUpdate): boolean =>
    merged.has(name) || (one.arrived !== undefined && isTooOld(one, fragment));
  const before = entriesOf(lateOf(fragment));
  if (before.length > 0) step.fragment(index, { late: mapFrom(before.filter(([name, one]) => !isOver(name, one))) });
}

/** Late updates that came to nothing. Their islands are due: they may have said so while they were late, and do not say it twice. */
export function reopenLate(step: Step, index: number, names: readonly string[]): void {
  for (const name of names) {
    const late = lateOf(step.state.fragments[index]!);
    if (entryOf(late, name) === undefined) continue;
    step.fragment(index, { late: withoutEntry(late, name) });
    step.island(name, { due: step.islandOf(name).due.with(index, step.nowMs) });
  }
}

/** Its connection is gone, and with it what was on its way. What lay at its relay may be, and a sum fails that lacks one part. */
export function forgetLate(step: Step, name: string): void {
  for (const [index, fragment] of step.state.fragments.entries()) {
    const entry = entryOf(lateOf(fragment), name);
    if (entry !== undefined && (entry.arrived === undefined || entry.arrived.relay !== undefined))
      step.fragment(index, { late: withoutEntry(lateOf(fragment), name) });
  }
}
