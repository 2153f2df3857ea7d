import type { HostValidation } from '../../core/faults/state.ts';
import { isOver, type RunState } from '../../core/state.ts';
import type { FeatureContext } from '../../server/context.ts';
import type { ServerFeature } from '../../server/feature.ts';

/** Lets the host save restore points and return to one. After the server has closed, nothing is done. */
export interface RollbackControl {
  /** From now on, the run ends only after `ServerOptions.finishChecks` has resolved. */
  requireVerification(): void;
  /** Runs `work` before the next merge, while the tensors are those of `state`. An error fails the run. */
  beforeNextMerge(work: (state: RunState) => Promise<void>): void;
  /**
   * Restarts the coordinator in place, from the state that `restore` loads and stores. Islands are disconnected, and
   * rejoin as they do after a crash. A run that is over stays over.
   */
  restart(restore: (state: RunState) => Promise<RunState>): void;
}

/** The parts of the `LoggedStateMachine` that a restart needs. */
export interface RestartableMachine {
  readonly suspended: boolean;
  readonly isHeld: boolean;
  hold(): void;
  continueFrom(state: RunState): void;
  fail(error: unknown): void;
}

export interface RollbackFeature extends ServerFeature {
  readonly control: RollbackControl;
}

/** The WebSocket close code after which islands reconnect. */
const SERVICE_RESTART = 1012;

/**
 * Delays the end of a run until its work is verified, and restarts it from a restore point after false work or a loss
 * spike (`core/faults/rollback.ts`).
 */
export function rollbackFeature(
  context: FeatureContext,
  machine: () => RestartableMachine,
  disconnectRelays: () => void,
): RollbackFeature {
  const { options, effects, peers, state, take } = context;
  let verifying = new AbortController();

  function verify(): void {
    const { finishChecks = async () => {} } = options;
    if (machine().suspended || machine().isHeld || isOver(state().phase)) return;
    verifying = new AbortController();
    const { signal } = verifying;
    finishChecks(signal).then(
      () => signal.aborted || take({ kind: 'verified' }),
      (error: unknown) => signal.aborted || machine().fail(error),
    );
  }

  async function recover(): Promise<void> {
    if ((await options.recover?.()) !== true) take({ kind: 'recovery-impossible' });
  }

  async function validateOnHost({ merges, runStep, isFinal }: HostValidation): Promise<void> {
    const result = await options.validateOnHost?.();
    if (result === undefined) return;
    take({
      kind: 'host-validated',
      merges,
      runStep,
      isFinal,
      loss: result?.loss ?? null,
      accuracy: result?.accuracy ?? null,
    });
  }

  function disconnectAll(): void {
    for (const peer of [...peers.islands].map((island) => peers.of(island)!)) {
      peer.stage = 'refused';
      peers.forget(peer, 'the run returns to a restore point', 'coordinator-restarted');
      peer.socket.close(SERVICE_RESTART);
    }
  }

  return {
    control: {
      requireVerification: () => take({ kind: 'verification-due' }),
      beforeNextMerge(work) {
        if (machine().suspended) return;
        // The state is ahead of the tensors by the queued effects. During a restart, it is behind them.
        const current = machine().isHeld ? undefined : state();
        effects.inTurn(() => work(current ?? state()));
      },
      restart(restore) {
        if (machine().suspended) return;
        machine().hold();
        verifying.abort();
        disconnectAll();
        disconnectRelays();
        effects.inTurn(async () => {
          effects.forgetTensors();
          machine().continueFrom(await restore(state()));
        });
      },
    },
    effects: { verify, recover, 'validate-on-host': validateOnHost },
    welcome: (welcome) => (options.settings.divergence?.maxRollbacks ? { ...welcome, rollsBack: true } : welcome),
    onRunEnded: () => verifying.abort(),
    close: () => verifying.abort(),
  };
}
