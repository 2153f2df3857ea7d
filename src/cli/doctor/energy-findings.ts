import { execFile } from 'node:child_process';
import { existsSync } from 'node:fs';
import path from 'node:path';
import {
  MACHINE,
  NEEDED_QUANTITIES,
  type Outcome,
  openNamedMeter,
  raplFinding,
  type Settings,
} from '../../energy/meters/index.ts';
import { readSiteFile } from '../../energy/provider/site-file.ts';
import { metersOf, type Site } from '../../energy/site/site-schema.ts';
import { Evcc } from '../../energy/sources/evcc.ts';
import { GridOperator } from '../../energy/sources/grid-operator.ts';
import type { SourceDeps } from '../../energy/sources/index.ts';
import { HelioError } from '../../util/errors.ts';
import { sanitized } from '../../util/terminal-text.ts';
import type { Finding } from './finding.ts';

/** The energy checks of `doctor`: clock, CPU energy counters, and the site file with its devices and services. */
export async function energyFindings(options: {
  /** Path of the site file. It need not exist. */
  readonly siteFile: string;
  readonly nowMs: number;
  /** Build time of this software. A clock that is earlier is wrong. */
  readonly builtMs: number;
  readonly environment: NodeJS.ProcessEnv;
  /** The folder that contains /sys. */
  readonly root?: string;
}): Promise<readonly Finding[]> {
  const { siteFile } = options;
  const site = siteOf(siteFile);
  const rapl = raplFinding(options.root ?? '/');
  return [
    await clock(options.nowMs, options.builtMs),
    // Without a site file, missing CPU power readings are only a hint and not a failure.
    {
      name: 'CPU power',
      ok: rapl.fix === undefined || site === undefined,
      found: rapl.found,
      ...(rapl.fix === undefined ? {} : { fix: rapl.fix }),
    },
    ...(site === undefined ? [] : site.findings),
    ...(site?.site === undefined ? [] : await devices(site.site, options.environment)),
  ];
}

function siteOf(file: string): { readonly site?: Site; readonly findings: readonly Finding[] } | undefined {
  if (!existsSync(file)) return undefined;
  try {
    const site = readSiteFile(file);
    return { site, findings: [{ name: 'Site file', ok: true, found: `${file}, mode ${site.policy.mode}` }] };
  } catch (error) {
    return { findings: [failed('Site file', error)] };
  }
}

/** Quiet hours, tariffs and grid events depend on the clock. */
async function clock(nowMs: number, builtMs: number): Promise<Finding> {
  const name = 'Clock';
  const found = new Date(nowMs).toISOString();
  const fix = 'Enable NTP: sudo timedatectl set-ntp true';
  if (nowMs < builtMs - DAY_MS)
    return { name, ok: false, found: `${found}: earlier than the build date of this software`, fix };
  const synchronized = await isSynchronized();
  if (synchronized === undefined) return { name, ok: true, found };
  return synchronized
    ? { name, ok: true, found: `${found}, synchronized by NTP` }
    : { name, ok: true, found: `${found}, not synchronized by NTP`, fix };
}

const DAY_MS = 86_400_000;

/** Asks systemd whether NTP has synchronized the clock. Undefined without systemd. */
const isSynchronized = (): Promise<boolean | undefined> =>
  new Promise((resolve) => {
    execFile('timedatectl', ['show', '--property=NTPSynchronized', '--value'], { timeout: 3_000 }, (error, stdout) => {
      const word = stdout.trim();
      resolve(error !== null || (word !== 'yes' && word !== 'no') ? undefined : word === 'yes');
    });
  });

async function devices(site: Site, environment: NodeJS.ProcessEnv): Promise<readonly Finding[]> {
  const messages: string[] = [];
  const deps: SourceDeps = {
    nowMs: Date.now,
    random: Math.random,
    env: environment,
    say: (sentence) => messages.push(sentence),
  };
  const meters = metersOf(site).map(meterFinding);
  const { evcc, gridOperator } = site;
  const cars = async (): Promise<Finding> => {
    const client = new Evcc(evcc!, deps);
    await client.poll();
    const state = client.state(Date.now());
    const waiting = (state?.vehicles ?? []).map(({ name }) => name).join(', ');
    return state === undefined
      ? { name: 'evcc', ok: false, found: sanitized(client.problem ?? 'nothing', 300) }
      : {
          name: 'evcc',
          ok: true,
          found: [
            waiting === '' ? 'no car is waiting for solar power' : `${sanitized(waiting)} could use more solar power`,
            ...(state.warnings ?? []),
          ].join('; '),
        };
  };
  const operator = async (): Promise<Finding> => {
    const name = 'Grid operator';
    try {
      const client = new GridOperator(gridOperator!, deps);
      await client.poll();
      const { isHeard, problem } = client.standing;
      return {
        name,
        ok: isHeard,
        found: isHeard ? `connected to program ${gridOperator!.program}` : sanitized(problem ?? '', 300),
      };
    } catch (error) {
      return failed(name, error);
    }
  };
  return Promise.all([
    ...meters,
    ...(evcc === undefined ? [] : [cars()]),
    ...(gridOperator === undefined ? [] : [operator()]),
  ]);
}

async function meterFinding({ template, ...settings }: Site['meters'][number]): Promise<Finding> {
  const name = `Meter ${path.basename(template)}`;
  try {
    const meter = await openNamedMeter(template, settings as Settings);
    try {
      const finding = ofOutcomes(name, template, await meter.read());
      return { ...finding, found: [finding.found, ...meter.notes.map((note) => sanitized(note, 300))].join('; ') };
    } finally {
      await meter.close();
    }
  } catch (error) {
    return failed(name, error);
  }
}

function ofOutcomes(name: string, template: string, outcomes: readonly Outcome[]): Finding {
  const values = outcomes.flatMap((each) =>
    each.ok ? [`${each.quantity} ${Math.round(each.reading.value)} ${each.reading.unit}`] : [],
  );
  // An absent component is not a failure, unless the device reports no value at all.
  const failures = outcomes.flatMap((each) => (each.ok || (each.absent === true && values.length > 0) ? [] : [each]));
  const blocking = failures.find(({ quantity }) => NEEDED_QUANTITIES.includes(quantity));
  const problem = (blocking ?? failures[0])?.problem;
  const found = values.join(', ');
  if (problem === undefined) return { name, ok: true, found };
  if (values.length > 0 && template !== MACHINE)
    return {
      name,
      ok: blocking === undefined,
      found: `${found}; failed: ${sanitized(problem.what, 200)}`,
      ...(blocking === undefined ? {} : { fix: problem.remedy }),
    };
  return {
    name,
    ok: values.length > 0,
    found: values.length > 0 ? found : sanitized(problem.what, 300),
    fix: problem.remedy,
  };
}

const failed = (name: string, error: unknown): Finding => {
  if (!(error instanceof HelioError)) throw error;
  return { name, ok: false, found: sanitized(error.what, 300), fix: error.remedy };
};
