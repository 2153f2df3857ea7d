import { byName, count, integer, percent } from '../../util/format.ts';
import { sanitized } from '../../util/terminal-text.ts';
import type { SiteQuality, SiteResult } from '../core/validation/site-quality.ts';

type Site = SiteQuality & { readonly island: string };

/** Only this many sites are listed, worst first. */
const MAX_LINES = 20;

/** Sorts sites by model quality, worst first: by accuracy, then by loss. */
export const worstFirst = <S extends Site>(sites: readonly S[]): readonly S[] =>
  sites.toSorted(
    (a, b) =>
      (a.last.accuracy ?? 0) - (b.last.accuracy ?? 0) || b.last.loss - a.last.loss || byName(a.island, b.island),
  );

/** One line per site that evaluates on its own examples, with results before and after the run. */
export function siteLines(sites: readonly Site[]): readonly string[] {
  const shown = worstFirst(sites).slice(0, MAX_LINES);
  const name = Math.max(0, ...shown.map(({ island }) => island.length));
  const examples = Math.max(0, ...shown.map(({ last }) => integer(last.examples).length));
  const lines = shown.map(({ island, before, last }) => {
    const value = (of: (measured: SiteResult) => string): string =>
      `${before === null ? '–' : of(before)} → ${of(last)}`;
    const accuracyText = last.accuracy === null ? '' : `${value(({ accuracy }) => percent(accuracy ?? 0))} accuracy, `;
    const worse = before !== null && last.loss > before.loss ? ': WORSE THAN BEFORE THE RUN' : '';
    return sanitized(
      `${island.padEnd(name)}  ${accuracyText}loss ${value(({ loss }) => loss.toFixed(4))} on ${integer(last.examples).padStart(examples)} local examples${worse}`,
    );
  });
  const others = sites.length - shown.length;
  return others === 0 ? lines : [...lines, `and ${count(others, 'site')} with better results`];
}
