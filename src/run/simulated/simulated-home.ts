import { appendFileSync } from 'node:fs';
import path from 'node:path';
import { readHomes } from '../../config/homes-file.ts';
import { intervalLine } from '../../energy/accounting/index.ts';
import type { EnergyBooks } from '../../island/core/platform.ts';
import { Governor } from '../../island/features/energy/governor.ts';
import type { Place } from '../../protocol/place.ts';
import { BookedHome } from '../../simulate/booked-home.ts';
import { HomeRecorder } from '../../simulate/home-records.ts';
import { type SiteClock, siteMs } from '../../simulate/site-clock.ts';
import { HelioError } from '../../util/errors.ts';
import { writeWhole } from '../../util/files.ts';

/** How often a simulated home moves and decides, real time. */
const TICK_MS = 100;

/** What a home shows of itself, in `home.json`. */
export interface HomeNow {
  readonly atMs: number;
  readonly pvW: number;
  readonly batteryPercent: number | null;
  readonly powerW: number;
  readonly state: string;
  readonly reason: string;
  readonly what: string;
}

/**
 * An island's home that is simulated: its governor decides for a real island, on the homes' clock. Its day goes to `day.jsonl`, what it used and emitted to
 * `energy.jsonl`, and where it stands to `home.json`.
 */
export function openSimulatedHome(
  argument: string,
  clock: SiteClock,
  folder: string,
): { readonly governor: Governor; readonly books: EnergyBooks; readonly place: Place; close(): Promise<void> } {
  const at = argument.lastIndexOf('#');
  const [file, name] = [argument.slice(0, at), argument.slice(at + 1)];
  const site = readHomes(file).homes.find((home) => home.name === name);
  if (site === undefined) throw new HelioError('HELIO-1011', `${file} has no home ${name}.`, 'Check its name.');
  const startMs = siteMs(clock, Date.now());
  const booked = new BookedHome(site, startMs, (record) =>
    appendFileSync(path.join(folder, 'energy.jsonl'), intervalLine(record)),
  );
  const { home, around } = booked;
  const recorder = new HomeRecorder((record) =>
    appendFileSync(path.join(folder, 'day.jsonl'), `${JSON.stringify(record)}\n`),
  );
  // It has powers from the first moment on.
  booked.advance(startMs + 1, 0);
  const governor = new Governor({
    view: home,
    policy: site.policy,
    timeZone: site.location.timeZone,
    nowMs: () => home.nowMs,
    speed: clock.speed,
  });
  /** Trained since the last stretch of time. */
  let tokens = 0;
  /** It draws nothing for a run that has not begun with it: a model that is on its way takes hours of its clock. */
  let isAtWork = false;
  let drawsW = 0;
  const tick = (): void => {
    const nowMs = siteMs(clock, Date.now());
    const { standing } = governor.decision;
    const powerW = drawsW;
    const spans = booked.advance(nowMs, powerW, tokens);
    if (spans.length > 0) tokens = 0;
    governor.tick();
    drawsW = isAtWork ? governor.decision.powerW : 0;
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
    writeWhole(path.join(folder, 'home.json'), JSON.stringify(now));
  };
  tick();
  const timer = setInterval(tick, TICK_MS);
  return {
    governor,
    // Nobody lives there.
    place: { latitudeDeg: site.location.latitudeDeg, longitudeDeg: site.location.longitudeDeg, withinKm: 0 },
    // An hour of a simulated home is no hour of the run: what it used is in its report, and not handed in.
    books: {
      begin() {},
      trained: (more) => {
        isAtWork = true;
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
