import { forUpload, type RlPrompts, rolloutClaim } from '../../../exchange/protocol/rl.ts';
import type { RlSettings } from '../../../exchange/protocol/run-file/rl.ts';
import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import type { SessionContext } from '../../core/session/context.ts';
import type { RoleWorker } from './role.ts';

/** The number of completions to request at once. A larger batch would be no faster per token, and arrive staler. */
const [CPU_COMPLETIONS, GPU_COMPLETIONS] = [32, 256];

/**
 * A rollout island samples completions and uploads each group as soon as it is complete. It takes no part in rounds.
 * A request takes many short steps, between which the session applies the energy policy and decodes new versions.
 */
export function rolloutRole(context: SessionContext, _job: Job, rl: RlSettings): RoleWorker<RlPrompts> {
  let current: { readonly request: RlPrompts; readonly version: number } | undefined;
  const batchSize = (context.platform.pyTorchDevice ?? 'cpu') === 'cpu' ? CPU_COMPLETIONS : GPU_COMPLETIONS;
  context.counters.isGenerating = true;
  return {
    countsTowardRound: false,
    capacity: () => Math.max(1, Math.floor(batchSize / rl.groupSize)),
    isUnfinished: (request) => current?.request === request,
    async perform(request) {
      const isNew = current?.request !== request;
      if (isNew) current = { request, version: context.state.clocks[0]!.version };
      const { version } = current!;
      const generated = await context.trainer.generate!(isNew ? request : null);
      if (generated === null || generated.isDone) current = undefined;
      if (generated === null) return 'interrupted';
      const { groups, tokens, quantized } = generated;
      for (const { id, completions } of groups) {
        const group = { id, version, completions: completions.map(forUpload) };
        const { text } = await rolloutClaim(context.run!, group);
        const signature = await context.platform.identity.sign(text);
        context.send({ kind: 'rl-rollouts', ...group, quantized, signature });
      }
      return { loss: 0, gradNorm: 0, skipped: false, tokens };
    },
  };
}
