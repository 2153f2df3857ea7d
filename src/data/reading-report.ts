import { counted } from '../util/formats/problems.ts';

/** Limit on distinct findings. They contain field names from the data, so their number is otherwise unbounded. */
const MAX_FINDINGS = 40;

/** Counts what a reader drops, converts or guesses, so that each finding is reported once. */
export class ReadingReport {
  readonly #findings = new Map<string, { readonly first: string; readonly unit: string; count: number }>();
  /** Whether a record's label is a number above 1, so that 0 is a class and not a verdict. */
  hasClassNumbers = false;
  readonly #unread = new Map<string, number>();

  /** @example report.add('Left out, because the text is null', 'a.jsonl:3') */
  add(finding: string, source: string, unit = 'record', count = 1): void {
    const known = this.#findings.get(finding);
    if (known !== undefined) known.count += count;
    else if (this.#findings.size < MAX_FINDINGS) this.#findings.set(finding, { first: source, unit, count });
  }

  /** The source of the first record with this finding. */
  firstOf(finding: string): string | undefined {
    return this.#findings.get(finding)?.first;
  }

  addUnreadField(name: string): void {
    if (this.#unread.has(name) || this.#unread.size < MAX_FINDINGS)
      this.#unread.set(name, (this.#unread.get(name) ?? 0) + 1);
  }

  unreadFields(): readonly string[] {
    return [...this.#unread.keys()];
  }

  notices(unreadHeading?: string): readonly string[] {
    return this.findings(unreadHeading).map(({ notice }) => notice);
  }

  /** Each notice with its `kind`, which stays the same while the counts and places change. */
  findings(
    unreadHeading = 'Fields that are not trained on',
  ): readonly { readonly kind: string; readonly notice: string }[] {
    const unread = [...this.#unread].map(([name, count]) => `${shownName(name)} (${counted(count, 'record')})`);
    return [
      ...[...this.#findings].map(([finding, { first, unit, count }]) => ({
        kind: finding,
        notice: `${finding}: ${counted(count, unit)}, first in ${first}.`,
      })),
      ...(unread.length === 0 ? [] : [{ kind: unreadHeading, notice: `${unreadHeading}: ${unread.join(', ')}.` }]),
    ];
  }
}

/** A name from the data for a message: quoted, shortened, without control characters. */
export const shownName = (name: string): string => JSON.stringify(name.slice(0, 64).replace(/\p{C}/gu, '?'));
