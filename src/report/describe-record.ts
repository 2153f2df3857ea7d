import type { CodeTried } from '../net/lan/opaque-server.ts';
import { bitRate } from '../protocol/link-quality.ts';
import { LEFT_AFTER_REVIEW } from '../protocol/standing.ts';
import { thinWords } from '../protocol/thin-link.ts';
import { count, integer, severalOf } from '../util/format.ts';
import { sanitized } from '../util/terminal-text.ts';
import { limitedWords } from './quality.ts';
import type { LiveRecord } from './records.ts';

/** One sentence for the log of a run; undefined for what only the charts need. Some of it islands have said. */
export function describeRecord(record: LiveRecord): string | undefined {
  const sentence = sentenceOf(record);
  return sentence === undefined ? undefined : sanitized(sentence);
}

function sentenceOf(record: LiveRecord): string | undefined {
  switch (record.kind) {
    case 'phase':
      return `${record.phase}: ${record.reason}`;
    case 'island':
      // Before a run begins it waits for the others.
      if (record.reason === 'ready') return `${record.island} is ready`;
      if (record.reason === LEFT_AFTER_REVIEW) return `${record.island} has reviewed the run, and has not joined yet`;
      return `${record.island} is ${record.status}${record.reason === 'new' ? '' : `: ${record.reason}`}`;
    case 'merge': {
      const spent = record.epsilon === undefined ? '' : `; ε is ${record.epsilon.toFixed(2)} now`;
      const who = severalOf(record.contributions.map(({ island, steps }) => `${island} (${count(steps, 'step')})`));
      return `merged at step ${record.runStep} (fragment ${record.fragment}, version ${record.version}): ${who}${without(record.missing)}${spent}`;
    }
    case 'evaluation':
      return `validation loss ${record.loss.toFixed(4)}${record.accuracy === undefined ? '' : `, ${(100 * record.accuracy).toFixed(1)} % right`} at step ${record.runStep} (${integer(record.tokens)} held-out targets of the run)${record.limited === undefined ? '' : `; ${limitedWords(record.limited)}`}`;
    case 'checkpoint':
      return `checkpoint ${record.checkpoint} is complete at step ${record.runStep}${without(record.missing)}`;
    case 'took-records':
      return `${count(record.merges, 'merge')}, from version ${record.version} of fragment ${record.fragment} on: replayed as recorded, though this version of Heliotrope would decide otherwise`;
    case 'sample':
      return `at step ${record.runStep} it writes: ${record.prompt}${record.text}`;
    case 'plan':
      return `${record.rule === null ? 'planned' : `no plan (${record.rule})`}: ${record.message}`;
    case 'evaluation-given-up':
      return `not validated at step ${record.runStep}: ${record.reason}`;
    case 'doubted':
      return `${record.island} is now the last to be asked for a validation: ${record.reason}`;
    case 'left-out':
      return `a contribution of ${record.island} to fragment ${record.fragment} was left out: ${record.reason}`;
    case 'link':
    case 'relay-link': {
      const who = record.kind === 'link' ? record.island : `the relay ${record.relay}`;
      return record.thin === null
        ? `the uplink of ${who} carries more now: updates are sent as usual`
        : `the uplink of ${who} carries ${bitRate(record.thin.upBitsPerS)}: ${thinWords(record.thin)}`;
    }
    case 'downlink':
      return record.isSlow
        ? `${record.island} receives what is merged much more slowly than the others: nobody waits for it`
        : `${record.island} receives what is merged as fast as the others again`;
    case 'reach':
      return record.reach === null
        ? `${record.island} hands in to the coordinator: other islands did not reach it, or waited for it`
        : `${record.island} exchanges directly with islands ${record.reach === 'near' ? 'in its network' : 'that reach it'}`;
    case 'offence':
      return `${record.island} did what no honest island does (${record.offences}): ${record.reason}${record.banned ? ' It is banned.' : ''}`;
    case 'energy-refused':
      return `energy of ${record.island} is not counted (${record.rule}): ${record.reason}`;
    case 'agreement':
    case 'energy':
    case 'progress':
      return undefined;
  }
}

const without = (missing: readonly string[]): string => (missing.length === 0 ? '' : `; without ${severalOf(missing)}`);

/** An attempt with a code, as a sentence for the host. */
export function describeCode({ outcome, address, invitation, wrong, turnedAway }: CodeTried): string {
  const from = address.replace(/^::ffff:/, '');
  if (outcome === 'right') return `somebody at ${from} knew the code and got the invitation ${invitation}`;
  const so = `${integer(wrong)} wrong so far, ${integer(turnedAway)} refused without a try`;
  return outcome === 'wrong'
    ? `a wrong code from ${from} (${so})`
    : `too many codes from ${from}, or from outside the local network (${so})`;
}

export interface JoinRequest {
  readonly island: string;
  readonly key: string;
  readonly address: string;
}

export const describeJoinRequest = ({ island, key, address }: JoinRequest): string =>
  `${island} (key ${key.slice(0, 8)}…, from ${address.replace(/^::ffff:/, '')}) asks to join`;
