import { accessSync, constants, readFileSync } from 'node:fs';
import type { RunCommand } from '../../api/schemas/commands.ts';
import type { Checkpoint } from '../../api/schemas/history.ts';
import type { IslandDetail, IslandView, Site } from '../../api/schemas/islands.ts';
import { islandStatusOf } from '../../coordinator/api/island-status.ts';
import { dataParallelBytes, meanLoss, workMergesOf } from '../../coordinator/api/run-totals.ts';
import { RUN_VERIFIES, verificationStatusOf } from '../../coordinator/api/verification-status.ts';
import { totalProgress } from '../../coordinator/core/membership/membership.ts';
import { allIslands, islandOf } from '../../coordinator/core/membership/roster.ts';
import { type Island, isOver, nextMergeStepOf, type RunState, runStepOf } from '../../coordinator/core/state.ts';
import { tokenCounter } from '../../coordinator/core/work/computed-tokens.ts';
import { islandShare } from '../../coordinator/features/energy/run-energy.ts';
import type { LiveRecord } from '../../coordinator/report/records.ts';
import { isUnconfirmed } from '../../coordinator/run/faults/measured-loss.ts';
import { meanInitialBytes } from '../../coordinator/run/lifecycle/costs.ts';
import type { RunHandle } from '../../coordinator/run/lifecycle/run-handle.ts';
import { homeOf } from '../../coordinator/run/views/home-days.ts';
import { machineOf, publicProfilesOf } from '../../coordinator/run/views/islands.ts';
import type { IslandHome, RunAction, RunNow, RunSource } from '../../coordinator/run/views/run-source.ts';
import { suspensionsIn } from '../../coordinator/run/views/suspensions.ts';
import { mergedIn, withMergedWork, workOf } from '../../coordinator/run/views/work.ts';
import { recordInvitation } from '../../coordinator/run-folder/invitations-file.ts';
import { readRental } from '../../coordinator/run-folder/rental-file.ts';
import { openingCommand } from '../../coordinator/run-folder/resume-command.ts';
import type { Machine } from '../../coordinator/server/peer.ts';
import type { Override } from '../../energy/policy/index.ts';
import { readOverride, writeOverride } from '../../energy/provider/inputs/manual-override.ts';
import { changeMode } from '../../energy/provider/site-file.ts';
import { isRunning, readSiteStatus, type SiteStatus } from '../../energy/provider/status-file.ts';
import { modeOf, PLAIN_MODES, type PlainMode } from '../../energy/site/mode.ts';
import { parseSite } from '../../energy/site/site-file.ts';
import { NO_PROGRESS } from '../../exchange/protocol/messages.ts';
import { sharesSteps } from '../../exchange/protocol/run-file/job.ts';
import type { ExplainedStatus } from '../../exchange/protocol/status.ts';
import { HelioError } from '../../util/errors.ts';
import { integer } from '../../util/format.ts';
import { decodeYaml } from '../../util/formats/yaml-text.ts';
import { unlessDamaged } from '../../util/json-file.ts';
import { inviteTo, isLoopbackOnly, newInvitationId } from '../listener/addresses.ts';
import { readPlacement } from '../new-run/placement-file.ts';
import { emptyView, fold, islandThroughput, remainingS, stepsDone, type View } from './progress.ts';

/**
 * Lets the dashboard control the island of this machine's home, like `heliotrope pause`, `resume`, `drain` and `provide
 * --mode`. Its override and site files are local. Other islands can be controlled only on their own machines.
 */
export class OwnHome {
  readonly #folder: string;
  /** The run's unique ID, by which islands know it. */
  readonly #run: string;

  /** @param folder the state folder of this machine's energy site (`siteFolder`) */
  constructor(folder: string, run: string) {
    this.#folder = folder;
    this.#run = run;
  }

  /** The island's available commands and its mode. Empty for an island of another machine or another user. */
  of(island: string): Pick<IslandDetail, 'may' | 'mode'> {
    const status = this.#statusOf(island);
    if (status === undefined) return { may: [], mode: null };
    const override = readOverride(this.#folder);
    const mode = modeIn(status.siteFile);
    const isOverridden = override !== null && override.kind !== 'resume';
    return {
      may: [
        ...(isOverridden ? (['resume'] as const) : (['pause', 'drain'] as const)),
        ...(mode === null ? [] : (['mode'] as const)),
      ],
      mode,
    };
  }

  /** @throws HelioError HELIO-1006 if the island is not local, HELIO-1011 if its site file does not support the mode */
  steer(command: RunCommand & { readonly kind: 'island' | 'mode' }): void {
    const status = this.#statusOf(command.island);
    if (status === undefined)
      throw new HelioError(
        'HELIO-1006',
        `${command.island} is controlled by its owner, and its home is not on this machine.`,
        'On that machine, run `heliotrope pause`, `heliotrope resume` or `heliotrope provide --mode`.',
      );
    if (command.kind === 'island') return writeOverride(this.#folder, overrideFor(command.what));
    if (status.siteFile !== null) changeMode(status.siteFile, modeOf(command.mode)!);
  }

  #statusOf(island: string): SiteStatus | undefined {
    const status = readSiteStatus(this.#folder);
    const { part = null } = status ?? {};
    if (status === undefined || part?.run !== this.#run || part.island !== island) return undefined;
    return isRunning(status, Date.now()) && isWritable(this.#folder) ? status : undefined;
  }
}

/** Resuming clears the override, so that the energy policy decides again. */
const overrideFor = (what: Override['kind']): Override | null =>
  what === 'resume' ? null : { kind: what, untilMs: null };

/** Returns null if the mode cannot be changed from here. */
function modeIn(file: string | null): PlainMode | null {
  if (file === null || !isWritable(file)) return null;
  try {
    const { mode } = parseSite(decodeYaml(readFileSync(file), { name: file, code: 'HELIO-1011' }), file).policy;
    return (Object.keys(PLAIN_MODES) as PlainMode[]).find((plain) => PLAIN_MODES[plain] === mode) ?? null;
  } catch {
    // The owner may be editing the file.
    return null;
  }
}

function isWritable(target: string): boolean {
  try {
    accessSync(target, constants.W_OK);
    return true;
  } catch {
    return false;
  }
}

export type RunChange = Extract<RunCommand['kind'], 'stop' | 'pause' | 'resume' | 'remove'>;

/** The API's view of a live run, read from the coordinator's current state and from its store. */
export class LiveRun implements RunSource {
  readonly run: string;
  readonly folder: string;
  readonly job: RunSource['job'];
  readonly parameters: number;
  readonly history: RunSource['history'];
  readonly metrics: NonNullable<RunSource['metrics']>;
  readonly live: NonNullable<RunSource['live']>;
  readonly #handle: RunHandle;
  readonly #change: (what: RunChange) => Promise<void>;
  readonly #ownHome: OwnHome;
  /** Throughput and the reason for the current phase, which the coordinator's state does not contain. */
  #view: View;
  #lastRecordMs = performance.now();
  #reason = '';
  #counted: { readonly merges: number; readonly work: RunNow['work'] } | undefined;
  #endedRental: string | undefined;

  /** @param home folder of this machine's home, whose island the dashboard can control */
  constructor(run: string, handle: RunHandle, home: string, change: (what: RunChange) => Promise<void>) {
    const { prepared, folder } = handle.opened;
    this.run = run;
    this.folder = folder;
    this.job = prepared.job;
    this.parameters = prepared.parameterCount;
    this.history = handle.store;
    this.metrics = handle.server.metrics.registry;
    const invitationOf = (island: string): string | null => islandOf(handle.server.state.islands, island)!.invitation;
    const islands = () => this.islands().map((view) => ({ ...view, invitation: invitationOf(view.island) }));
    const revoke = (invitations: readonly string[]): void => {
      for (const id of invitations) if (handle.server.state.revoked?.[id] !== true) handle.server.revoke(id, true);
    };
    this.live = {
      prepared,
      store: handle.store,
      blobs: handle.blobs,
      offered: handle.offered,
      handOver: handle.server.handOver,
      islands,
      revoke,
    };
    const { state } = handle.server;
    const sharedAmong = sharesSteps(this.job) ? this.job.islands : undefined;
    this.#view = emptyView(this.job.stop.steps, { runStep: runStepOf(state), phase: state.phase, sharedAmong });
    this.#handle = handle;
    this.#change = change;
    this.#ownHome = new OwnHome(home, handle.served.run);
  }

  saw(record: LiveRecord): void {
    this.#view = fold(this.#view, record);
    this.#lastRecordMs = performance.now();
    if (record.kind === 'phase') this.#reason = record.reason;
  }

  now(): RunNow {
    const { server, costs, invitation, served } = this.#handle;
    const { state } = server;
    const { startedAt, wallS, initialBytes = new Map() } = costs.now();
    const counts = { training: 0, away: 0, joining: 0, gone: 0 };
    let [tokens, tokensPerS, sent]: [number, number | null, number] = [0, null, 0];
    const trained: string[] = [];
    const all = allIslands(state.islands);
    const tokensOf = tokenCounter(server.settings, state);
    for (const island of all) {
      counts[island.status]++;
      const own = tokensOf(island).tokens;
      tokens += own;
      if (own > 0) trained.push(island.name);
      const { sentBytes, receivedBytes } = server.trafficOf(island.name);
      sent += sentBytes + receivedBytes;
      const throughput = this.#speedOf(island.name);
      if (throughput !== null) tokensPerS = (tokensPerS ?? 0) + throughput;
    }
    const runStep = runStepOf(state);
    const left = remainingS(this.#view);
    return {
      state: state.phase,
      standing: this.#status(state),
      startedAtS: Date.parse(startedAt) / 1000,
      endedAtS: null,
      runStep,
      trainedStep: Math.max(runStep, Math.floor(stepsDone(this.#view))),
      islands: counts,
      validationLoss: state.lastLoss,
      ...(state.lastLoss !== null && isUnconfirmed(server) && { isLossUnconfirmed: true }),
      trainingLoss: meanLoss(all),
      accuracy: state.lastAccuracy,
      tokens,
      work: this.#workIn(state),
      tokensPerS,
      wallS,
      merges: workMergesOf(state),
      nextMergeStep: isOver(state.phase) ? null : nextMergeStepOf(state),
      endsAtS: left === null ? null : Date.now() / 1000 + left,
      bytes: {
        sentPerIsland: sent / Math.max(1, trained.length),
        initialPerIsland: meanInitialBytes({ initialBytes }, trained),
        dataParallelPerIsland: dataParallelBytes(state, this.#handle.opened.prepared.trainedCount),
      },
      energy: server.energy,
      joinRequests: [...server.joinRequests],
      ...suspensionsIn(state),
      invitation: isOver(state.phase) || invitation === '' ? null : invitation,
      onlyHere: isLoopbackOnly(served) ? openingCommand(this.folder, served.listens.host) : null,
    };
  }

  islands(): readonly IslandView[] {
    const { server } = this.#handle;
    const { state } = server;
    const { machines, links } = server;
    const all = allIslands(state.islands);
    const tokensOf = tokenCounter(server.settings, state);
    const allTokens = all.reduce((sum, island) => sum + tokensOf(island).tokens, 0);
    const views = all.map((island) => {
      const link = links.get(island.name);
      const view = this.#viewOf(island, state, machines.get(island.name), tokensOf(island).tokens, allTokens);
      return link === undefined ? view : { ...view, link };
    });
    return withMergedWork(views, this.#workIn(state));
  }

  sites(): readonly Site[] {
    return allIslands(this.#handle.server.state.islands).flatMap(({ name, measured }) =>
      measured === undefined ? [] : [{ island: name, ...measured }],
    );
  }

  async home(island: string): Promise<IslandHome | undefined> {
    const day = homeOf(this.folder, island)?.day ?? [];
    return { day, forecast: this.#forecastOf(island), ...this.#ownHome.of(island) };
  }

  publicProfiles(): ReturnType<typeof publicProfilesOf> {
    return publicProfilesOf(this.#handle.server.machines);
  }

  checkpoints(): Promise<readonly Checkpoint[]> {
    return this.#handle.checkpoints.list();
  }

  model(checkpoint: string): ReturnType<RunSource['model']> {
    return this.#handle.checkpoints.model(checkpoint);
  }

  possible(): readonly RunAction[] {
    return isOver(this.#handle.server.state.phase) ? [] : ['stop', 'pause', 'admit', 'invite'];
  }

  async act(command: RunCommand): Promise<void> {
    switch (command.kind) {
      case 'admit': {
        const { island, letIn, key } = command;
        if (this.#handle.server.answerJoinRequest(island, letIn, key)) return;
        throw new HelioError(
          'HELIO-1005',
          `No island ${island} is waiting to join, or is suspended.`,
          'It may have withdrawn its request. Refresh the list.',
        );
      }
      case 'island':
      case 'mode':
        return this.#ownHome.steer(command);
      default:
        return this.#change(command.kind);
    }
  }

  async invite({ uses, expiresS }: { readonly uses: number; readonly expiresS: number }): Promise<string> {
    const { served, identity } = this.#handle;
    const terms = { id: newInvitationId(this.folder), uses, expiresAt: Math.floor(Date.now() / 1000 + expiresS) };
    const link = await inviteTo(served, identity, terms);
    recordInvitation(this.folder, { ...terms, by: 'invite' });
    return link;
  }

  #forecastOf(island: string): IslandHome['forecast'] {
    const { plan } = this.#handle.server;
    const own = plan?.islands.find((budget) => budget.island === island);
    if (plan === undefined || own === undefined) return null;
    return { startS: plan.startMs / 1000, sunWh: [...own.sunWh], gridWh: [...own.gridWh] };
  }

  /** The current time on the coordinator's clock. */
  get atS(): number {
    return this.#view.atS + (performance.now() - this.#lastRecordMs) / 1000;
  }

  /** No agent rents islands for the run, until a new order changes its rental file. */
  noteEndedOrder(): void {
    this.#endedRental = JSON.stringify(readRental(this.folder));
  }

  /** Counted once per merge, because it sorts all islands. A rollback also advances `merges`. */
  #workIn(state: RunState): RunNow['work'] {
    if (this.#counted?.merges !== state.merges)
      this.#counted = { merges: state.merges, work: workOf(this.live.prepared, mergedIn(state)) };
    return this.#counted.work;
  }

  #speedOf(island: string): number | null {
    return islandThroughput(this.#view, island, this.atS);
  }

  #status(state: RunState): ExplainedStatus {
    const { phase } = state;
    const verifying = verificationStatusOf(state);
    if (verifying?.reason === RUN_VERIFIES) return verifying;
    const rented = state.islands.training.size === 0 && !isOver(phase) ? readRental(this.folder) : undefined;
    if (rented !== undefined && JSON.stringify(rented) === this.#endedRental) {
      const next = { what: 'The order for islands ended when the run or its host stopped.', atS: null };
      const fix = `heliotrope market order ${this.run} --budget CREDITS`;
      return { state: phase, reason: `run-${phase}`, next, fix };
    }
    const rental = rented?.deployment.standing;
    // The market knows when the next provider is expected.
    if (rental?.reason === 'no-lease' && rental.next?.atS != null)
      return { state: phase, reason: `run-${phase}`, next: rental.next, fix: null };
    if (verifying !== undefined) return verifying;
    // Nobody needs to invite the islands that the host itself starts or rents.
    const placement = phase === 'gathering' ? unlessDamaged(() => readPlacement(this.folder)) : undefined;
    if (placement !== undefined)
      return { state: phase, reason: `run-${phase}`, next: { what: PLACING[placement.kind], atS: null }, fix: null };
    const { waiting } = this.#handle.server;
    if (waiting !== undefined) return waiting;
    const fix = phase === 'gathering' || phase === 'paused' ? `heliotrope invite ${this.run}` : null;
    // Do not show why the run entered `training`: that text counts the islands at that time and may be stale.
    const what =
      phase === 'training'
        ? this.job.islands > 1
          ? 'Steps count once they are merged.'
          : `The next merge is at step ${integer(nextMergeStepOf(state))}.`
        : this.#reason === ''
          ? NEXT[phase]
          : this.#reason;
    return { state: phase, reason: `run-${phase}`, next: { what, atS: null }, fix };
  }

  #viewOf(
    island: Island,
    state: RunState,
    machine: Machine | undefined,
    tokens: number,
    allTokens: number,
  ): IslandView {
    const { server, opened } = this.#handle;
    const total = totalProgress(island) ?? NO_PROGRESS;
    const { sentBytes, receivedBytes } = server.trafficOf(island.name);
    return {
      island: island.name,
      status: island.status,
      standing: islandStatusOf(server.settings, state, island, machine?.host, this.run),
      ...machineOf(machine),
      step: total.step,
      tokens,
      tokensPerS: this.#speedOf(island.name),
      share: allTokens === 0 ? 0 : tokens / allTokens,
      // The coordinator counts traffic from its own side, so swap the directions.
      sentBytes: receivedBytes,
      receivedBytes: sentBytes,
      timeS: { compute: total.computeS, exchange: total.exchangeS, wait: total.waitS, evaluate: total.evaluateS },
      energy: islandShare(island, opened.prepared.job.energy),
    };
  }
}

const PLACING = {
  local: 'The islands are starting on this machine, and load the model first.',
  market: 'Training starts when providers have bid within the budget and their islands have joined.',
} as const;

const NEXT: Readonly<Record<Exclude<RunState['phase'], 'training'>, string>> = {
  gathering: 'Training starts when enough islands have joined.',
  measuring: 'The model is being evaluated before training continues.',
  paused: 'The run continues when an island resumes training.',
  concluding: 'The model is being saved.',
  finished: 'The run has finished.',
  interrupted: 'The run was stopped.',
  failed: 'The run has failed.',
};
