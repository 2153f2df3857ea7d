import type { RlBatch, RlPrompts, Role } from '../../../exchange/protocol/rl.ts';
import type { SessionContext } from '../../core/session/context.ts';
import type { IslandFeature, SessionHooks, StepSource } from '../../core/session/feature.ts';
import { malformedMessage } from '../../core/transition.ts';
import { learnerRole } from './learner.ts';
import type { RoleWorker } from './role.ts';
import { rolloutRole } from './rollout.ts';

/** Reinforcement learning: the island requests its work from the host, and `rollout.ts` or `learner.ts` performs it. */
export const rlFeature: IslandFeature = {
  messages: {
    'rl-prompts': (turn, work) => turn.effect({ kind: 'rl-work', work }),
    'rl-batch': (turn, work) => turn.effect({ kind: 'rl-work', work }),
  },
  session: rlSession,
};

type Work = RlPrompts | RlBatch;

function rlSession(context: SessionContext): SessionHooks {
  let role: Role | undefined = context.platform.role;
  let requests: WorkRequests | undefined;
  return {
    // The loaded engine fixes the role, so a reconnecting island asks to keep it.
    helloFields: async () => (role === undefined ? {} : { role }),
    onWelcome(welcome) {
      const { rl } = welcome.job;
      if (rl === undefined) return;
      if (welcome.role === undefined || (role !== undefined && welcome.role !== role))
        throw malformedMessage(`assigned the role ${welcome.role} instead of ${role ?? 'learner or rollout'}`);
      role = welcome.role;
      if (requests !== undefined) return requests.reset();
      context.platform.say(role === 'learner' ? 'role: learner' : 'role: rollout (generates completions)');
      requests = new WorkRequests(context, (role === 'learner' ? learnerRole : rolloutRole)(context, welcome.job, rl));
    },
    effects: {
      'rl-work'({ work }) {
        if (work.kind !== (role === 'learner' ? 'rl-batch' : 'rl-prompts') || requests === undefined)
          throw malformedMessage(`sent ${work.kind}, which does not fit this island's role`);
        requests.add(work);
      },
    },
    stepSource: () => requests,
  };
}

/** Requests work whenever the island is idle, and again when its policy version changes. */
class WorkRequests implements StepSource {
  readonly #context: SessionContext;
  readonly #worker: RoleWorker<Work>;
  #queue: Work[] = [];
  /** The open request, as JSON. */
  #requested: string | undefined;

  constructor(context: SessionContext, worker: RoleWorker<Work>) {
    this.#context = context;
    this.#worker = worker;
  }

  get countsTowardRound(): boolean {
    return this.#worker.countsTowardRound;
  }

  /** The host forgets requests and unfinished work when the island disconnects or pauses. */
  reset(): void {
    this.#queue = [];
    this.#requested = undefined;
  }

  add(work: Work): void {
    this.#queue.push(work);
    this.#requested = undefined;
  }

  isReady(): boolean {
    const { link, training, rest, isResuming, clocks } = this.#context.state;
    if (link !== 'joined' || rest !== null || isResuming === true) {
      this.reset();
      return false;
    }
    if (!training) return false;
    if (this.#queue.length > 0) return true;
    const request = { kind: 'rl-request', version: clocks[0]!.version, groups: this.#worker.capacity() } as const;
    if (JSON.stringify(request) !== this.#requested) this.#context.send(request);
    this.#requested = JSON.stringify(request);
    return false;
  }

  async step(): ReturnType<StepSource['step']> {
    const work = this.#queue[0]!;
    const step = await this.#worker.perform(work);
    if (step === 'interrupted') return null;
    if (this.#worker.isUnfinished?.(work) !== true) this.#queue = this.#queue.filter((other) => other !== work);
    return step;
  }
}
