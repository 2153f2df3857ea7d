import type { Measured, SiteQuality } from '../coordinator/site-quality.ts';
import { byName, count, integer, percent } from '../util/format.ts';
import { sanitized } from '../util/terminal-text.ts';

type Site = SiteQuality & { readonly island: string };

/** Of thousands of sites, those that are served worst. */
const MOST_LINES = 20;

/** Whom the model serves worst first: by what it gets wrong, or by its loss where nothing is right or wrong. */
export const worstFirst = <S extends Site>(sites: readonly S[]): readonly S[] =>
  sites.toSorted(
    (a, b) =>
      (a.last.accuracy ?? 0) - (b.last.accuracy ?? 0) || b.last.loss - a.last.loss || byName(a.island, b.island),
  );

/** A line for each site that measures the model on examples of its own: before the run and now. */
export function siteLines(sites: readonly Site[]): readonly string[] {
  const shown = worstFirst(sites).slice(0, MOST_LINES);
  const name = Math.max(0, ...shown.map(({ island }) => island.length));
  const examples = Math.max(0, ...shown.map(({ last }) => integer(last.examples).length));
  const lines = shown.map(({ island, before, last }) => {
    const value = (of: (measured: Measured) => string): string => `${before === null ? '–' : of(before)} → ${of(last)}`;
    const right = last.accuracy === null ? '' : `${value(({ accuracy }) => percent(accuracy ?? 0))} right, `;
    const worse = before !== null && last.loss > before.loss ? ': WORSE THAN BEFORE THE RUN' : '';
    return sanitized(
      `${island.padEnd(name)}  ${right}loss ${value(({ loss }) => loss.toFixed(4))} on ${integer(last.examples).padStart(examples)} examples of its own${worse}`,
    );
  });
  const others = sites.length - shown.length;
  return others === 0 ? lines : [...lines, `and ${count(others, 'site')} that it serves better`];
}
