import type { GridPlan, IslandForecast, SiteShare } from '../../../exchange/protocol/forecast.ts';
import type { ExplainedStatus } from '../../../exchange/protocol/status.ts';
import type { CoordinatorConnection, OwnerRules } from '../../core/platform.ts';
import type { IslandState } from '../../core/state.ts';
import { maySleep } from './pause.ts';

/** Enforces the owner's rules on an island. They take effect between steps, so no step is left incomplete. */
export class OwnerRulesEnforcer {
  readonly #rules: OwnerRules;
  readonly #connection: CoordinatorConnection;
  readonly #nowMs: () => number;
  #pausedSinceMs: number | null = null;
  #isAsleep = false;
  #nextStepMs = 0;
  #sent: { readonly share: SiteShare; readonly tokensPerWh: number | null } | undefined;

  constructor(rules: OwnerRules, connection: CoordinatorConnection, nowMs: () => number) {
    this.#rules = rules;
    this.#connection = connection;
    this.#nowMs = nowMs;
    rules.watch(() => connection.wake());
  }

  /** The new pause status if it differs from the state machine's; otherwise undefined. */
  news({ rest }: IslandState): ExplainedStatus | null | undefined {
    return this.#rules.rest === rest ? undefined : this.#rules.rest;
  }

  /** The site's energy forecast, if the coordinator lacks it. `tokensPerS` excludes pauses; 0 before the first step. */
  forecast({ link }: IslandState, tokensPerS: number): IslandForecast | undefined {
    const { share } = this.#rules;
    // Resend after a reconnection, because the coordinator may have restarted.
    if (link !== 'joined' || share === undefined) {
      this.#sent = undefined;
      return undefined;
    }
    const tokensPerWh = tokensPerS > 0 && share.mostW > 0 ? (3600 * tokensPerS) / share.mostW : null;
    if (this.#sent?.share === share && isSameSpeed(this.#sent.tokensPerWh, tokensPerWh)) return undefined;
    this.#sent = { share, tokensPerWh };
    return { ...share, tokensPerWh };
  }

  planned(plan: GridPlan | null): void {
    this.#rules.planned?.(plan);
  }

  /** Disconnects a paused island once its work is merged, and reconnects when it may train again. */
  keepTo(state: IslandState, owesAnswers = false): void {
    if (state.rest === null) {
      this.#pausedSinceMs = null;
      if (!this.#isAsleep) return;
      this.#isAsleep = false;
      return this.#connection.awaken();
    }
    this.#pausedSinceMs ??= this.#nowMs();
    // An island paused by the run's energy plan stays connected, so that the run can resume it.
    if (state.rest.reason === 'planned-later') return;
    if (this.#isAsleep || !maySleep(state, this.#nowMs() - this.#pausedSinceMs, owesAnswers)) return;
    this.#isAsleep = true;
    this.#connection.sleep();
  }

  /** Schedules the next step according to the duty cycle. */
  stepped(tokens: number, computeMs: number): void {
    this.#rules.stepped?.(tokens, computeMs);
    // If training was paused during this step, skip the duty-cycle delay, which would postpone resuming.
    if (this.#rules.rest !== null) return;
    this.#nextStepMs = this.#nowMs() + computeMs * (1 / Math.min(1, Math.max(0.01, this.#rules.dutyShare)) - 1);
  }

  /** The remaining duty-cycle delay before the next step. */
  get pauseMs(): number {
    return this.#rules.rest === null ? Math.max(0, this.#nextStepMs - this.#nowMs()) : 0;
  }
}

/** Step times vary, so efficiency changes below this ratio do not trigger a new forecast. */
const SAME_SPEED = 1.25;

const isSameSpeed = (before: number | null, now: number | null): boolean =>
  before === null || now === null ? before === now : Math.max(before / now, now / before) < SAME_SPEED;
