/** The figures of a mixture's sources as text, for the terminal, the model card and the dashboard. */
import { integer, percent } from '../../util/format.ts';
import type { SourceUsage } from './sources.ts';

export const epochsText = (epochs: number): string =>
  String(Number(epochs < 1 ? epochs.toPrecision(2) : epochs.toFixed(epochs < 10 ? 2 : 1)));

export const usageText = ({ tokens, share, epochs }: SourceUsage): string =>
  `${integer(tokens)} tokens (${percent(share)}), about ${epochsText(epochs)} epoch${epochsText(epochs) === '1' ? '' : 's'}`;

export const sourceLossesText = (losses: Readonly<Record<string, number>>): string =>
  Object.entries(losses)
    .map(([name, loss]) => `${name} ${loss.toFixed(4)}`)
    .join(', ');
