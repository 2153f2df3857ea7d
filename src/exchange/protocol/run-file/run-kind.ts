/**
 * The kind of a run. The kind follows from the run file alone, so it is neither stored nor sent, and it holds for runs
 * of every release. Code that treats the kinds differently switches on {@link runKindOf}.
 */
import type { Question } from './question.ts';
import type { RlSettings } from './rl.ts';
import type { Job } from './run-file.ts';

/** The keys that decide the kind. A run file has them too, before its defaults are resolved. */
type KindKeys = Pick<Job, 'model' | 'rl' | 'question'>;

export type RunKind<Run extends KindKeys = Job> =
  /** Pretraining, fine-tuning or DPO of a model that islands build from the run file. */
  | { readonly name: 'built-in' }
  /** The islands' own PyTorch code defines the model. The coordinator sees only named tensors. */
  | {
      readonly name: 'external';
      readonly unit: 'tokens' | 'examples';
      /** Maximum tokens or examples that an island may report per step, if the run file sets a limit. */
      readonly tokensPerStep: number | undefined;
    }
  /** Reinforcement learning of a built-in language model. */
  | { readonly name: 'rl'; readonly rl: RlSettings }
  /** Federated analytics: a query over the sites' tables, which trains no model. */
  | { readonly name: 'analytics'; readonly question: Question; readonly job: Run & { readonly question: Question } };

/** A run file with both an external model and `rl` is `external` here, and is refused when the run is prepared. */
export function runKindOf<Run extends KindKeys>(run: Run): RunKind<Run> {
  const { model, rl, question } = run;
  if (question !== undefined) return { name: 'analytics', question, job: run as Run & { readonly question: Question } };
  if (model.architecture === 'external')
    return { name: 'external', unit: model.unit ?? 'tokens', tokensPerStep: model.tokensPerStep };
  return rl === undefined ? { name: 'built-in' } : { name: 'rl', rl };
}

/** Whether the run trains a model that Heliotrope can build, and therefore also evaluate and export. */
export function trainsBuiltinModel(run: KindKeys): boolean {
  switch (runKindOf(run).name) {
    case 'built-in':
    case 'rl':
      return true;
    case 'external':
    case 'analytics':
      return false;
  }
}
