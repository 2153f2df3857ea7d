import { epsilonText } from '../../../exchange/privacy/ledger/totals.ts';
import { NO_PROGRESS, type Progress } from '../../../exchange/protocol/messages.ts';
import type { Unit } from '../../../exchange/protocol/run-file/job.ts';
import type { IslandPlatform } from '../platform.ts';
import type { IslandStep, TakenSteps } from '../trainer-interface.ts';

const REPORT_INTERVAL_MS = 400;
const LOG_INTERVAL_MS = 60_000;

type Counted = 'computeS' | 'waitS' | 'exchangeS' | 'evaluateS';

export interface IslandProgress extends Pick<Progress, 'tokens' | 'computeS' | 'tokensPerS' | 'loss'> {
  readonly steps: number;
  readonly unit: Unit;
  readonly isGenerating?: boolean;
}

/** Progress counters since the island started, reported to the coordinator and logged. */
export class Counters {
  readonly #platform: IslandPlatform;
  readonly #cpuBeforeS: number;
  #counters = { ...NO_PROGRESS };
  #steps = 0;
  #reportedMs = 0;
  #loggedMs = 0;
  #epsilon: number | undefined;
  unit: Unit = 'tokens';
  /** Whether the island generates rollouts, so that it has no loss and its steps are not training steps. */
  isGenerating = false;
  /** Whether the island answers a query, which has no steps or loss to log. */
  isAnswering = false;

  constructor(platform: IslandPlatform) {
    this.#platform = platform;
    this.#cpuBeforeS = platform.cpuS();
  }

  get work(): IslandProgress {
    const { tokens, computeS, tokensPerS, loss } = this.#counters;
    const work = { steps: this.#steps, tokens, unit: this.unit, computeS, tokensPerS, loss };
    return this.isGenerating ? { ...work, isGenerating: true } : work;
  }

  /** Throughput of the latest step; 0 before the first. */
  get tokensPerS(): number {
    return this.#counters.tokensPerS;
  }

  took(what: Counted, seconds: number): void {
    this.#counters[what] += seconds;
  }

  stepped(seconds: number, result: IslandStep & Partial<TakenSteps>): void {
    this.took('computeS', seconds);
    this.#counters.tokens += result.tokens;
    this.#steps += result.steps ?? 1;
    this.#epsilon = result.epsilon ?? this.#epsilon;
    this.#counters.skippedSteps += result.skippedSteps ?? Number(result.skipped);
    if (!result.skipped) Object.assign(this.#counters, { loss: result.loss, gradNorm: result.gradNorm });
    if (result.learningRate !== undefined) this.#counters.learningRate = result.learningRate;
    // A coarse clock can measure zero seconds.
    if (seconds > 0) this.#counters.tokensPerS = result.tokens / seconds;
  }

  isReportDue(step: number): boolean {
    const isLogged = step > 0 && step % (this.#platform.loggingSteps ?? Infinity) === 0;
    return isLogged || this.#platform.nowMs() - this.#reportedMs >= REPORT_INTERVAL_MS;
  }

  /** Builds a progress report and restarts the report interval. */
  report(step: number): Progress {
    this.#reportedMs = this.#platform.nowMs();
    const cpuS = this.#platform.cpuS() - this.#cpuBeforeS;
    const epsilon = this.#epsilon === undefined ? {} : { epsilon: this.#epsilon };
    const { privacy, loop } = this.#platform;
    // A loop's own schedule may follow its loss.
    const { learningRate: _, ...withoutRate } = this.#counters;
    const counters = loop?.hidesLosses ? { ...withoutRate, skippedSteps: 0 } : this.#counters;
    const hidden = privacy?.isCapped || loop?.hidesLosses ? { loss: 0, gradNorm: 0 } : {};
    return { ...counters, ...epsilon, ...hidden, step, cpuS, peakMemoryBytes: this.#platform.peakMemoryBytes() };
  }

  /** Logs a progress line, at most once per interval. */
  tellOwner({ step, tokensPerS, tokens, computeS }: Progress): void {
    if (this.isAnswering || this.#reportedMs - this.#loggedMs < LOG_INTERVAL_MS || tokensPerS === 0) return;
    this.#loggedMs = this.#reportedMs;
    if (this.isGenerating)
      return this.#platform.say(`generated ${tokens} tokens · ${(tokens / computeS).toFixed(0)} tokens/s`);
    const { loss } = this.#counters;
    // A training loop need not report its loss.
    const lossText = loss === 0 ? '' : ` · loss ${loss.toFixed(4)}`;
    const learned = this.#epsilon === undefined ? lossText : ` · ε ${epsilonText(this.#epsilon)}`;
    this.#platform.say(`step ${step}${learned} · ${tokensPerS.toFixed(tokensPerS < 10 ? 1 : 0)} ${this.unit}/s`);
  }
}
