import { isEndless } from '../protocol/run-file/endless.ts';
import { compact, count, percent } from '../util/format.ts';
import type { JobQuote } from './community.ts';
import { epochsText } from './work-text.ts';

/** The words of a quote's work, emissions and verification, which the command line and the app share. */

export function quotedWorkText({ steps, totalSteps, epochs, tokens, islands, maxIslands = islands }: JobQuote): string {
  const where = count(islands, 'machine') + (maxIslands > islands ? ` (at most ${maxIslands})` : '');
  const passes = epochs === undefined || isEndless(steps) ? '' : `, ${epochsText(epochs)}`;
  return `${count(totalSteps ?? steps, 'step')} on ${where}, ${compact(tokens)} tokens${passes}`;
}

type Emissions = NonNullable<JobQuote['emissions']>;

/** Without a marginal signal, a loss is shown but no saving is claimed. */
export function againstOneMachine({ signal, oneMachineGCO2e }: Emissions, gCO2e: number): string {
  const change = gCO2e / oneMachineGCO2e - 1;
  if (!Number.isFinite(change) || Math.abs(change) < 0.005) return '';
  return change > 0 ? `${percent(change)} more` : signal === 'marginal' ? `${percent(-change)} less` : '';
}

type Verification = NonNullable<JobQuote['verification']>;

export const quotedVerification = (whyNot: string | null | undefined): Verification => ({
  isVerified: whyNot == null,
  reason: whyNot ?? null,
});

export const verificationText = ({ reason }: Verification): string =>
  reason === null
    ? 'Work is verified by recomputation before it is paid. Machines with a version before 0.4.0 may train unverified.'
    : `Work is not verified: ${reason.replace(/\.?$/, '.')}`;

export const signalText = ({ signal }: Emissions): string =>
  signal === 'marginal'
    ? 'Forecast marginal emissions of training and its traffic, without idle power.'
    : 'Some machines have no marginal signal, so average grid intensity is used and no marginal saving is claimed.';
