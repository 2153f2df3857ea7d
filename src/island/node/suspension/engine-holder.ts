import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import type { Provider } from '../../../ml/engine/session.ts';
import { stateShapesOf } from '../../../ml/pytorch/pytorch-trainer.ts';
import type { ParameterArrays } from '../../../ml/tensor/parameters.ts';
import { joinArrays, LazyArrays } from '../../../ml/tensor/tensor-source.ts';
import { LossScaler } from '../../../ml/training/loss-scaler.ts';
import { nullIfInterrupted } from '../../../ml/training/step-interrupted.ts';
import type { TrainingEngine } from '../../../ml/training/training-engine.ts';
import type { EngineRequest, StartEngine, TrainerPlatform } from '../../trainer/local-trainer.ts';
import { StoredEngine } from './stored-engine.ts';
import { SuspendableEngine } from './suspendable-engine.ts';

/** Set by the main thread while the owner needs the device. A call would wait behind the step in progress. */
export type YieldFlag = Int32Array<SharedArrayBuffer>;

/** The training thread's side of `EngineSuspension`: it makes the island's engine suspendable, and holds it. */
export class EngineHolder {
  readonly #flag: YieldFlag;
  readonly #platform: Pick<TrainerPlatform, 'openBase'>;
  #engine: SuspendableEngine | undefined;
  #device: Provider | undefined;

  constructor(flag: YieldFlag, platform: Pick<TrainerPlatform, 'openBase'>) {
    this.#flag = flag;
    this.#platform = platform;
  }

  readonly mustYield = (): boolean => Atomics.load(this.#flag, 0) === 1;

  /** If the owner needs the device before the model has loaded, the engine begins suspended. */
  async open({ parameters, ...request }: EngineRequest, startEngine: StartEngine): Promise<TrainingEngine> {
    const shapes = stateShapesOf(request.options);
    const folder = request.assignment.stateFolder;
    const counters = { step: 0, age: 0, ...new LossScaler(request.options.precision).save() };
    const started = this.mustYield() ? null : await startEngine({ ...request, parameters }).catch(nullIfInterrupted);
    if (started === null) collectGarbage();
    const first = started ?? StoredEngine.of(shapes, { ...counters, parameters, moments: new Map() }, folder);
    const start = this.#starter(request, startEngine);
    this.#engine = new SuspendableEngine(first, { shapes, folder, start, mustYield: this.mustYield });
    return this.#engine;
  }

  async suspend(): Promise<void> {
    await this.#engine?.suspend();
  }

  /**
   * @param device the embedded engine's device from now on
   * @throws StepInterrupted if the owner needs the device before the model has loaded
   */
  async resume(device = this.#device): Promise<void> {
    this.#device = device;
    await this.#engine?.resume();
  }

  #starter(request: Omit<EngineRequest, 'parameters'>, startEngine: StartEngine) {
    return async (trainable: ParameterArrays): Promise<TrainingEngine> => {
      const base = request.assignment.base === null ? undefined : this.#platform.openBase(request.assignment.base);
      const parameters = joinArrays(new LazyArrays(base?.tensors ?? new Map()), trainable);
      const assignment = { ...request.assignment, device: this.#device ?? request.assignment.device };
      return startEngine({ ...request, assignment, parameters }).finally(() => base?.close());
    };
  }
}

/** The embedded engine's tensors are garbage once it is released, but an idle thread collects none. */
export function collectGarbage(): void {
  setFlagsFromString('--expose-gc');
  (runInNewContext('gc') as () => void)();
}
