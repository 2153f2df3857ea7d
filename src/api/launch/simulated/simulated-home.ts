import { appendFileSync } from 'node:fs';
import path from 'node:path';
import { readHomes } from '../../../coordinator/config/homes-file.ts';
import type { HomeNow } from '../../../coordinator/run-folder/stored-homes.ts';
import { intervalLine } from '../../../energy/accounting/index.ts';
import type { IslandLocation } from '../../../exchange/protocol/location.ts';
import type { RunEnergyLog } from '../../../island/core/platform.ts';
import { Governor } from '../../../island/features/energy/governor.ts';
import { HelioError } from '../../../util/errors.ts';
import { writeFileAtomic } from '../../../util/files.ts';
import { HomeRecorder } from '../../simulate/homes/home-records.ts';
import { MeteredHome } from '../../simulate/homes/metered-home.ts';
import { type SiteClock, siteMs } from '../../simulate/homes/site-clock.ts';

/** Real-time interval at which the home's simulation advances and its policy decides. */
const TICK_MS = 100;

export type { HomeNow };

/**
 * A simulated home whose energy policy controls a real island, on the simulated clock. It writes its timeline to
 * `day.jsonl`, its energy and emissions to `energy.jsonl`, and its current state to `home.json`.
 */
export function openSimulatedHome(
  argument: string,
  clock: SiteClock,
  folder: string,
): {
  readonly governor: Governor;
  readonly books: RunEnergyLog;
  readonly place: IslandLocation;
  close(): Promise<void>;
} {
  const at = argument.lastIndexOf('#');
  const [file, name] = [argument.slice(0, at), argument.slice(at + 1)];
  const site = readHomes(file).homes.find((home) => home.name === name);
  if (site === undefined) throw new HelioError('HELIO-1011', `${file} has no home ${name}.`, 'Check its name.');
  const startMs = siteMs(clock, Date.now());
  const booked = new MeteredHome(site, startMs, (record) =>
    appendFileSync(path.join(folder, 'energy.jsonl'), intervalLine(record)),
  );
  const { home, around } = booked;
  const recorder = new HomeRecorder((record) =>
    appendFileSync(path.join(folder, 'day.jsonl'), `${JSON.stringify(record)}\n`),
  );
  // Advance once, so that power readings exist for the first decision.
  booked.advance(startMs + 1, 0);
  const governor = new Governor({
    view: home,
    policy: site.policy,
    timeZone: site.location.timeZone,
    nowMs: () => home.nowMs,
    speed: clock.speed,
  });
  /** Tokens trained since the last recorded interval. */
  let tokens = 0;
  /** Power draw counts only from the first step: the model download would last hours on the simulated clock. */
  let hasTrained = false;
  let drawsW = 0;
  const tick = (): void => {
    const nowMs = siteMs(clock, Date.now());
    const { standing } = governor.decision;
    const powerW = drawsW;
    const spans = booked.advance(nowMs, powerW, tokens);
    if (spans.length > 0) tokens = 0;
    governor.tick();
    drawsW = hasTrained ? governor.decision.powerW : 0;
    const started = powerW === 0 && drawsW > 0;
    for (const [i, span] of spans.entries())
      recorder.add(span, {
        batteryPercent: home.batteryPercent,
        intensityGPerKWh: around.intensityGPerKWh(span.fromMs),
        reason: powerW > 0 ? 'training' : standing.reason,
        started: started && i === 0,
      });
    const now: HomeNow = {
      atMs: nowMs,
      pvW: home.powers.pvW,
      batteryPercent: home.batteryPercent ?? null,
      powerW: governor.decision.powerW,
      state: governor.decision.standing.state,
      reason: governor.decision.standing.reason,
      what: governor.decision.standing.next?.what ?? '',
    };
    writeFileAtomic(path.join(folder, 'home.json'), JSON.stringify(now));
  };
  tick();
  const timer = setInterval(tick, TICK_MS);
  return {
    governor,
    // The exact location can be shown, because the home is fictional.
    place: { latitudeDeg: site.location.latitudeDeg, longitudeDeg: site.location.longitudeDeg, withinKm: 0 },
    // Simulated hours differ from the run's hours, so energy goes into the home's report and not to the coordinator.
    books: {
      begin() {},
      trained: (more) => {
        hasTrained = true;
        tokens += more;
      },
      handIn: undefined,
      settle() {},
      end() {},
    },
    async close() {
      clearInterval(timer);
      tick();
      recorder.flush();
      booked.flush();
    },
  };
}
