import { isEndless } from '../../exchange/protocol/run-file/endless.ts';
import { compact, count, percent } from '../../util/format.ts';
import type { JobQuote } from './community.ts';
import { epochsText } from './work-text.ts';

/** The words of a quote's work, emissions and verification, which the command line and the app share. */

export function quotedWorkText({ steps, totalSteps, epochs, tokens, islands, maxIslands = islands }: JobQuote): string {
  const where = count(islands, 'machine') + (maxIslands > islands ? ` (at most ${maxIslands})` : '');
  const passes = epochs === undefined || isEndless(steps) ? '' : `, ${epochsText(epochs)}`;
  return `${count(totalSteps ?? steps, 'step')} on ${where}, ${compact(tokens)} tokens${passes}`;
}

/** A quote's range, rounded outward to two significant digits. */
export function roundedCostRange({ costRange }: JobQuote): readonly [lowMicro: number, highMicro: number] | undefined {
  const rounded = (micro: number, round: (value: number) => number): number => {
    const unit = 10 ** Math.max(0, String(micro).length - 2);
    return round(micro / unit) * unit;
  };
  return costRange == null || costRange.highMicro === 0
    ? undefined
    : [rounded(costRange.lowMicro, Math.floor), rounded(costRange.highMicro, Math.ceil)];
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

/** Begins the reason if the model can be verified, but the server lacks a package. It still runs the checks that it can. */
export const CHECKS_NEED = 'some or all checks of this model need';

export const verificationTitle = ({ reason }: Verification): string =>
  `The machines' work ${reason === null ? 'is checked' : reason.startsWith(CHECKS_NEED) ? 'is checked only where the server can' : 'is not checked'}`;

export function verificationText({ reason }: Verification): string {
  if (reason === null) return 'Work is verified by recomputing a random sample.';
  const why = reason.replace(/\.?$/, '.');
  return reason.startsWith(CHECKS_NEED)
    ? `Work may go unverified: ${why} The end of the job and its payments still wait for the checks that can run.`
    : `Work is not verified: ${why}`;
}

export type WaitsFor = NonNullable<JobQuote['waitsFor']>;

const NO_CLAIM = 'No marginal saving is claimed.';
const MIXED_FLEET = 'Some machines have no marginal signal. If one of them trains the job, no saving is claimed.';

export const WAITING_TEXT: Readonly<Record<WaitsFor, string>> = {
  marginal:
    'A job with a deadline waits for low marginal emissions. The forecast omits the idle power of waiting machines.',
  average: `Some machines have no marginal signal, so a job with a deadline waits for a low average intensity and for solar surplus. ${NO_CLAIM}`,
  price: `No machine has an emissions signal, so a job with a deadline waits for low electricity prices and for solar surplus. ${NO_CLAIM}`,
  solar: `No machine has a grid signal, so a job with a deadline waits only for solar surplus. ${NO_CLAIM}`,
  none: 'Waiting buys nothing: no machine that fits the job has a grid signal, a varying price or solar surplus.',
};

/** Undefined if a quote of an earlier version says nothing about waiting. */
export function waitingText({ waitsFor, emissions, emissionsMethod }: JobQuote): string | undefined {
  const basis = waitsFor ?? emissions?.signal;
  if (basis === 'average' && emissionsMethod === 'marginal') return `${WAITING_TEXT.marginal} ${MIXED_FLEET}`;
  return basis && WAITING_TEXT[basis];
}
