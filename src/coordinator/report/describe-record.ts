import type { StepScale } from '../../api/schemas/progress.ts';
import { sourceLossesText } from '../../api/schemas/source-text.ts';
import type { CodeTried } from '../../exchange/net/lan/opaque-server.ts';
import { epsilonText } from '../../exchange/privacy/ledger/totals.ts';
import { bitRate } from '../../exchange/protocol/link-quality.ts';
import { departureCode, restoredCheckpointOf } from '../../exchange/protocol/released-sentences.ts';
import { describeSlowLink } from '../../exchange/protocol/slow-link.ts';
import { abbreviatedList, count, duration, integer, lossFigure } from '../../util/format.ts';
import { sanitized } from '../../util/terminal-text.ts';
import type { ScheduleRecord } from '../core/schedule/schedule-state.ts';
import { describeLimitedLoss } from './model-quality.ts';
import type { LiveRecord } from './records.ts';
import { describeRlRecord } from './rl-text.ts';

/** One log sentence for a record; undefined if only charts use it. Sanitized, as it quotes untrusted island text. */
export function describeRecord(record: LiveRecord, at: StepScale = (step) => step): string | undefined {
  const sentence = sentenceOf(record, at);
  return sentence === undefined ? undefined : sanitized(sentence);
}

function sentenceOf(record: LiveRecord, at: StepScale): string | undefined {
  switch (record.kind) {
    case 'phase':
      return `${record.phase}: ${record.reason}`;
    case 'island':
      // Before the run starts, a ready island waits for the others.
      if (record.reason === 'ready') return `${record.island} is ready`;
      if (record.reason === 'back') return `${record.island} is rejoining`;
      if (restoredCheckpointOf(record.reason) !== undefined)
        return `${record.island} restored checkpoint ${restoredCheckpointOf(record.reason)}`;
      if (departureCode(record.reason) === 'reviewed')
        return `${record.island} has reviewed the run, and has not joined yet`;
      return `${record.island} is ${record.status}${record.reason === 'new' ? '' : `: ${record.reason}`}`;
    case 'examples':
      if (record.examples !== null) return `${record.island} has ${count(record.examples, 'training example')}`;
      return `${record.island} did not report its number of examples, so ${record.isMasked ? 'every merge that it is part of weights sites by the batches that they train on' : 'it counts as a site of median size, or by its batches if no site reports one'}`;
    case 'merge': {
      const spent = record.epsilon === undefined ? '' : `; ε is ${epsilonText(record.epsilon)} now`;
      const subject = abbreviatedList(
        record.contributions.map(({ island, steps }) => `${island} (${count(steps, 'step')})`),
      );
      return `merged at step ${at(record.runStep)} (fragment ${record.fragment}, version ${record.version}): ${subject}${without(record.missing)}${spent}`;
    }
    case 'evaluation':
      return `validation loss ${lossFigure(record.loss, 4)}${record.accuracy === undefined ? '' : `, ${(100 * record.accuracy).toFixed(1)} % accuracy`} at step ${at(record.runStep)} (${integer(record.tokens)} held-out targets of the run)${record.sourceLosses === undefined ? '' : `: ${sourceLossesText(record.sourceLosses)}`}${record.limited === undefined ? '' : `; ${describeLimitedLoss(record.limited)}`}`;
    case 'checkpoint':
      return `checkpoint ${record.checkpoint} is complete at step ${at(record.runStep)}${without(record.missing)}`;
    case 'rollback':
      return `the run returns from step ${at(record.fromStep)} to step ${at(record.toStep)}: ${record.reason}`;
    case 'took-records':
      return `${count(record.merges, 'merge')}, from version ${record.version} of fragment ${record.fragment} on: replayed as recorded, although this version of Heliotrope would decide differently`;
    case 'schedule':
      return describeSchedule(record, at);
    case 'sample':
      return `sample at step ${at(record.runStep)}: ${record.prompt === '' ? '' : `“${record.prompt}” → `}“${record.text.trim()}”`;
    case 'plan':
      return `${record.rule === null ? 'planned' : `no plan (${record.rule})`}: ${record.message}`;
    case 'evaluation-given-up':
      return `not validated at step ${at(record.runStep)}: ${record.reason}`;
    case 'doubted':
      return `${record.island} now has the lowest priority for validation: ${record.reason}`;
    case 'left-out':
      return `an update from ${record.island} for fragment ${record.fragment} was excluded: ${record.reason}`;
    case 'link':
    case 'relay-link': {
      const subject = record.kind === 'link' ? record.island : `the relay ${record.relay}`;
      return record.thin === null
        ? `the upload bandwidth of ${subject} has recovered: updates are sent as usual`
        : `the upload bandwidth of ${subject} is ${bitRate(record.thin.upBitsPerS)}: ${describeSlowLink(record.thin)}`;
    }
    case 'downlink':
      return record.isSlow
        ? `${record.island} downloads merges much more slowly than the other islands: the run does not wait for it`
        : `${record.island} downloads merges as fast as the other islands again`;
    case 'reach':
      return record.reach === null
        ? `${record.island} uploads to the coordinator: other islands could not reach it, or had to wait for it`
        : `${record.island} exchanges directly with islands ${record.reach === 'near' ? 'in its network' : 'that can reach it'}`;
    case 'offence':
      return `${record.island} violated the protocol (violation ${record.offences}): ${record.reason}${record.banned ? ' It is banned.' : ''}`;
    case 'suspension':
      return `${record.island} is suspended: ${record.reason}`;
    case 'readmission':
      return `${record.island} may join again: ${record.reason}`;
    case 'energy-refused':
      return `energy of ${record.island} is not counted (${record.rule}): ${record.reason}`;
    case 'rl-step':
    case 'rl-validation':
    case 'rl-rejected':
    case 'rl-warning':
      return describeRlRecord(record);
    case 'agreement':
    case 'energy':
    case 'progress':
      return undefined;
  }
}

const without = (missing: readonly string[]): string =>
  missing.length === 0 ? '' : `; without ${abbreviatedList(missing)}`;

/** Describes an attempt to join with a LAN code, for the host's log. */
export function describeCode({ outcome, address, invitation, wrong, turnedAway }: CodeTried): string {
  const from = address.replace(/^::ffff:/, '');
  if (outcome === 'right')
    return `a client at ${from} entered the correct code and received the invitation ${invitation}`;
  const totals = `${integer(wrong)} wrong so far, ${integer(turnedAway)} refused without being checked`;
  return outcome === 'wrong'
    ? `a wrong code from ${from} (${totals})`
    : `too many codes from ${from}, or from outside the local network (${totals})`;
}

export interface JoinRequest {
  readonly island: string;
  readonly key: string;
  readonly address: string;
}

export const describeJoinRequest = ({ island, key, address }: JoinRequest): string =>
  `${island} (key ${key.slice(0, 8)}…, from ${address.replace(/^::ffff:/, '')}) asks to join`;

/** Below this share of the mean steps, an island reads noticeably less of its shard than the run's length implies. */
const UNEVEN_DATA_SHARE = 0.8;

const readsUnevenly = ({ leasesData, innerSteps, minSteps, maxSteps }: ScheduleRecord): boolean =>
  leasesData !== true && minSteps < UNEVEN_DATA_SHARE * innerSteps && minSteps < UNEVEN_DATA_SHARE * maxSteps;

/** Whether the description of a schedule tells the user to change something. */
export const hasScheduleAdvice = (record: ScheduleRecord): boolean =>
  record.soonerAlone !== undefined || readsUnevenly(record);

function describeSchedule(record: ScheduleRecord, at: StepScale): string {
  const { runStep, innerSteps, minSteps, maxSteps, roundS, exchangeS, isOverlapped, soonerAlone } = record;
  const steps =
    minSteps === maxSteps ? count(maxSteps, 'step') : `${integer(minSteps)} to ${integer(maxSteps)} steps, by speed`;
  const overlap = isOverlapped ? ', while islands keep training unless behind a relay' : '';
  const merge = `a merge takes ${duration(exchangeS)}${overlap}`;
  const coverage = readsUnevenly(record)
    ? `. Each island reads only its own shard, so the slowest one's data get ${Math.round((100 * minSteps) / innerSteps)} % of the mean steps. \`outer.schedule: fixed\` reads all data equally often`
    : '';
  const advice =
    soonerAlone === undefined
      ? ''
      : `. More islands do not finish this run sooner: ${soonerAlone} alone would reach the same loss at least as soon. Use \`islands: 1\`, or faster links`;
  return `from step ${at(runStep)}, a round takes ${duration(roundS)} (${steps}); ${merge}${coverage}${advice}`;
}
