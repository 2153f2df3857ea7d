import { type TextPreparation, tokenizerOf } from '../../../src/data/loading/preparation.ts';
import { newIdentity } from '../../../src/exchange/protocol/identity.ts';
import { readLink } from '../../../src/exchange/protocol/invitation.ts';
import type { Receipt } from '../../../src/exchange/protocol/receipts.ts';
import type { Completion, RlBatch, RlPrompts } from '../../../src/exchange/protocol/rl.ts';
import type { IslandPlatform } from '../../../src/island/core/platform.ts';
import type { Assignment, IslandTrainer } from '../../../src/island/core/trainer-interface.ts';
import { routesOf } from '../../../src/island/node/transport/routes.ts';
import { openWebSocket } from '../../../src/island/node/transport/web-socket-wire.ts';
import { IslandSession } from '../../../src/island/runtime.ts';
import { ReconnectingConnection } from '../../../src/island/transport/reconnecting-connection.ts';
import { VERSION } from '../../../src/util/package.ts';
import { fakeHost, fakeTrainer, realExchange } from '../../island/fakes.ts';

/**
 * Real island sessions with a scripted policy. Its first parameter counts the steps. From {@link SOLVED_AT} steps on, it
 * answers "7", and before that "1". The first log-probability of a group is a serial number, and the second is −9 if
 * the island cheats, which the learner detects.
 */

export const SOLVED_AT = 3;
const CHEATED = -9;
let serial = 0;

export interface Script {
  readonly platform?: Partial<IslandPlatform>;
  readonly cheats?: boolean;
  /** Changes a completion before its upload. */
  readonly edit?: (completion: Completion) => Completion;
  /** Runs before each request or batch. */
  readonly before?: (work: RlPrompts | RlBatch, version: number) => Promise<void> | void;
}

export async function scriptedIsland(link: string, name: string, script: Script = {}) {
  const invitation = readLink(link);
  const trained: { readonly serial: number; readonly staleness: number }[] = [];
  const receipts: { readonly receipt: Receipt; readonly signature: string; readonly hostKey: string }[] = [];
  const prepared = Promise.withResolvers<Assignment>();
  let parameters: Float32Array;
  let initial = 0;
  let complete: (text: string, stop: number) => number[];
  const steps = (): number => Math.round(parameters[0]! - initial);
  const trainer: IslandTrainer = fakeTrainer({
    async prepare(assignment, [fragment]) {
      parameters = Float32Array.from(fragment as Float32Array);
      initial = parameters[0]! - Math.round(parameters[0]!);
      const tokenizer = tokenizerOf(JSON.parse(assignment.preparation) as TextPreparation);
      complete = (text, stop) => [...tokenizer.encode(text), stop];
      prepared.resolve(assignment);
    },
    take: async (_, global) => parameters.set(global as Float32Array),
    snapshot: async () => parameters.slice(),
    async generate(request) {
      await script.before?.(request!, steps());
      const tokens = complete(script.cheats || steps() >= SOLVED_AT ? '7' : '1', request!.stopTokens[0]!);
      const groups = request!.prompts.map(({ id }) => {
        const completion = { tokens, logProbs: [-++serial / 1e4, script.cheats ? CHEATED : -1] };
        return { id, completions: Array(request!.completions).fill(script.edit?.(completion) ?? completion) };
      });
      return { groups, tokens: 1, isDone: true, quantized: false };
    },
    async learn(batch, version) {
      await script.before?.(batch, version);
      const honest = batch.groups.filter(({ completions }) => completions[0]!.logProbs[1] !== CHEATED);
      const verdicts = batch.groups.map((group) => ({
        id: group.id,
        accepted: honest.includes(group),
        reason: 'cheated',
      }));
      if (batch.purpose === 'check' || honest.length === 0) return { verdicts, step: null };
      for (const group of honest)
        trained.push({ serial: group.completions[0]!.logProbs[0]!, staleness: version - group.version });
      parameters[0]!++;
      const statistics = { kl: null, samplerKl: 0, clippedShare: 0 };
      return { verdicts, statistics, step: { loss: 1, gradNorm: 1, tokens: 8, skipped: false } };
    },
  });
  const connection = new ReconnectingConnection({
    openWire: (route, handlers) => openWebSocket(route, handlers, undefined),
    routes: routesOf(invitation, []),
    patienceS: 600,
    log: () => {},
  });
  const platform = fakeHost({
    name,
    // A malformed message counts toward a ban only if the versions are equal.
    software: `heliotrope ${VERSION}`,
    identity: await newIdentity(),
    invitation: invitation.invitation,
    keepReceipt: (receipt, signature, hostKey) => receipts.push({ receipt, signature, hostKey }),
    ...script.platform,
  });
  const session = new IslandSession(platform, connection, trainer, realExchange());
  /** How the session ended, or its error. */
  const ended = session
    .run()
    .catch((error: unknown) => error)
    .finally(() => connection.close());
  return { session, ended, trained, receipts, steps, assignment: prepared.promise };
}
