/** Formats single metrics, alike in the terminal and in the dashboard. */

/** 0.9712 → 97.1 %. A decimal is kept, because a model may differ from its baseline by less than a point. */
export const shareText = (share: number | null): string => (share === null ? '–' : `${(100 * share).toFixed(1)} %`);

/** For AUC and R². */
export const scoreText = (score: number | null): string => score?.toFixed(3) ?? '–';

/** An error in the target's units, to four significant digits. */
export const errorText = (error: number, unit?: string): string =>
  `${error.toLocaleString('en-US', { maximumSignificantDigits: 4 })}${unit === undefined ? '' : ` ${unit}`}`;
