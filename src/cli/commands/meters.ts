import {
  MACHINE,
  type Outcome,
  openNamedMeter,
  type Quantity,
  readTemplate,
  type Settings,
  templateNames,
} from '../../energy/meters/index.ts';
import { type Finding, sanityFindings } from '../../energy/meters/sanity.ts';
import { readSecretFile, withAbsoluteSecretPath } from '../../energy/meters/setting-files.ts';
import { sunPosition } from '../../energy/sun/index.ts';
import { HelioError } from '../../util/errors.ts';
import { sanitized } from '../../util/terminal-text.ts';
import { collect, coordinates, number, whole } from '../common/arguments.ts';
import { type CommandContext, colorful, print, printJson, type Registrar } from '../common/context.ts';

export interface CheckOptions {
  readonly host?: string;
  readonly port?: number;
  readonly set?: readonly string[];
  readonly at?: { readonly latitudeDeg: number; readonly longitudeDeg: number };
  readonly peak?: number;
}

export function registerMeters({ command, finish, context }: Registrar): void {
  const meters = command(
    'meters',
    'list the meter templates, or test a meter',
    '  heliotrope meters list\n  heliotrope meters check machine\n  heliotrope meters check shelly-pro-3em --host 192.168.1.20\n  heliotrope meters check home-assistant --set token=@token.txt --at 48.0,7.85\n  heliotrope meters check ./my-inverter.yaml --host 192.168.1.30 --set unit=3',
  );
  meters
    .command('list')
    .description('list the meter templates')
    .action(() => finish(listMeters(context())));
  meters
    .command('check <template>')
    .description('read a meter once and show each value with its unit and quality; `machine` reads this computer')
    .option('--host <address>', 'address of the device')
    .option('--port <n>', 'port of the device', whole(1, 65_535))
    .option('--set <key=value>', 'template setting; a value of @FILE is read from that file; may be repeated', collect)
    .option(
      '--at <latitude,longitude>',
      "location of the home, to check solar readings against the sun's position",
      coordinates,
    )
    .option('--peak <watts>', 'total peak power of the panels, to check solar readings', number(1, 1e9))
    .action(async (template: string, options: CheckOptions) => finish(await checkMeter(template, options, context())));
}

export function listMeters(context: CommandContext): number {
  const templates = templateNames().map((name) => {
    const { about, source, settings } = readTemplate(name);
    return { name, about, source, settings };
  });
  if (context.json) {
    printJson({ templates });
    return 0;
  }
  print(
    `${MACHINE.padEnd(24)} ${'system'.padEnd(15)} the machine itself: RAPL, nvidia-smi, powermetrics, battery, or its load`,
  );
  for (const { name, source, about } of templates) print(`${name.padEnd(24)} ${source.padEnd(15)} ${about}`);
  print('Try one: heliotrope meters check NAME --host ADDRESS');
  return 0;
}

/** Reads a meter once, and reports its values and any problems. */
export async function checkMeter(
  nameOrFile: string,
  { host, port, set, at, peak }: CheckOptions,
  context: CommandContext,
): Promise<number> {
  const given: Settings = {
    ...(host === undefined ? {} : { host }),
    ...(port === undefined ? {} : { port }),
    ...settingsOf(set ?? []),
  };
  const meter = await openNamedMeter(nameOrFile, given);
  let outcomes: readonly Outcome[];
  try {
    outcomes = await meter.read();
  } finally {
    await meter.close();
  }
  const sunElevationDeg =
    at === undefined ? undefined : 90 - sunPosition({ ...at, altitudeM: 0 }, Date.now()).apparentZenithDeg;
  const findings = sanityFindings({
    readings: Object.fromEntries(outcomes.flatMap((o) => (o.ok ? [[o.quantity, o.reading.value]] : []))),
    ...(sunElevationDeg === undefined ? {} : { sunElevationDeg }),
    ...(peak === undefined ? {} : { peakW: peak }),
  });
  const { notes } = meter;
  if (context.json) printJson({ meter: meter.name, values: outcomes.map(inJson), findings, notes });
  else show(meter.name, outcomes, findings, [...notes, ...(failed(outcomes) ? [hintOf(nameOrFile)] : [])], context);
  return exitCode(outcomes, findings);
}

/** The template's setup notes, such as what to enable on the device. */
const hintOf = (nameOrFile: string): string =>
  templateNames().includes(nameOrFile) || /[./\\]/.test(nameOrFile) ? (readTemplate(nameOrFile).notes ?? '') : '';

const failed = (outcomes: readonly Outcome[]): boolean =>
  outcomes.some((outcome) => !outcome.ok && !isAbsent(outcome, outcomes));

/** A component that is not installed is not an error, unless the device has no values at all. */
const isAbsent = (outcome: Outcome, all: readonly Outcome[]): boolean =>
  !outcome.ok && outcome.absent === true && all.some(({ ok }) => ok);

function exitCode(outcomes: readonly Outcome[], findings: readonly Finding[]): number {
  for (const outcome of outcomes) if (!outcome.ok && !isAbsent(outcome, outcomes)) return outcome.problem.exitCode;
  return findings.some(({ severity }) => severity === 'wrong') ? 1 : 0;
}

const inJson = (outcome: Outcome): unknown =>
  outcome.ok
    ? { ...outcome.reading, ageMs: outcome.ageMs ?? 0 }
    : {
        quantity: outcome.quantity,
        problem: outcome.problem.toJSON(),
        ...(outcome.absent === true ? { absent: true } : {}),
      };

function show(
  name: string,
  outcomes: readonly Outcome[],
  findings: readonly Finding[],
  notes: readonly string[],
  context: CommandContext,
): void {
  const colour = (code: number, text: string): string =>
    colorful(context.environment) ? `\u001b[${code}m${text}\u001b[39m` : text;
  print(sanitized(name));
  let lastProblem: HelioError | undefined;
  for (const outcome of outcomes) {
    const label = `  ${outcome.quantity.padEnd(15)}`;
    if (outcome.ok) {
      const { value, unit, origin } = outcome.reading;
      const age = Math.round((outcome.ageMs ?? 0) / 1_000);
      const how = `${origin.quality}${origin.method === name ? '' : `: ${sanitized(origin.method)}`}${age === 0 ? '' : ` · ${age} s old`}`;
      print(`${label}${amount(outcome.quantity, value, unit).padStart(14)}   ${how}`);
      if (origin.insteadOf !== undefined) print(`${' '.repeat(34)}instead of ${sanitized(origin.insteadOf)}`);
    } else if (isAbsent(outcome, outcomes)) print(`${label}${'not installed'.padStart(14)}`);
    else if (outcome.problem === lastProblem) print(`${label}${colour(31, 'unknown'.padStart(14))}   as above`);
    else {
      lastProblem = outcome.problem;
      print(`${label}${colour(31, 'unknown'.padStart(14))}   ${lastProblem.code} ${sanitized(lastProblem.what)}`);
      print(`${' '.repeat(34)}${sanitized(lastProblem.remedy)}`);
    }
  }
  for (const { severity, what, remedy } of findings) {
    print(`${colour(severity === 'wrong' ? 31 : 33, severity)}: ${what}`);
    print(`  ${remedy}`);
  }
  for (const note of notes) if (note !== '') print(sanitized(note));
}

function amount(quantity: Quantity, value: number, unit: string): string {
  if (quantity === 'mains') return value === 1 ? 'on' : 'off';
  const [shown, as] = unit === 'Wh' && Math.abs(value) >= 10_000 ? [value / 1_000, 'kWh'] : [value, unit];
  const digits = Math.abs(shown) < 100 ? 1 : 0;
  return `${shown.toLocaleString('en', { maximumFractionDigits: digits }).replace('-', '−')} ${as === 'C' ? '°C' : as}`;
}

const MAX_SETTINGS = 50;

/** @throws HelioError HELIO-1006 */
function settingsOf(pairs: readonly string[]): Settings {
  const settings = new Map<string, string>();
  for (const pair of pairs.slice(0, MAX_SETTINGS)) {
    const equals = pair.indexOf('=');
    if (equals < 1)
      throw new HelioError('HELIO-1006', `--set ${pair} has no key and value.`, 'Write it as --set key=value.');
    const text = withAbsoluteSecretPath(pair.slice(equals + 1), process.cwd());
    settings.set(
      pair.slice(0, equals),
      text.startsWith('@') ? readSecretFile(text.slice(1), `the setting ${pair.slice(0, equals)}`) : text,
    );
  }
  return Object.fromEntries(settings);
}
