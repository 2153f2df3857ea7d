import { z } from 'zod';
import type { Quantity } from '../core/reading.ts';
import type { Expression, TermOf, ValueOf } from '../template/schema.ts';

/**
 * The sensors for grid, solar, battery and household that Home Assistant's Energy settings (`energy/get_prefs`) name.
 * Source: `homeassistant/components/energy/data.py` of 2026.2 (one grid with lists of flows) and of 2026.12 (one source per
 * grid connection). Power sensors (`stat_rate`) exist since 2025.12, the state of charge (`stat_soc`) since 2026.6.
 */
export interface Dashboard {
  readonly values: readonly ValueOf<TermOf<'home-assistant'>>[];
  /** Missing sensors, and how to add them. */
  readonly notes: readonly string[];
}

const id = z.string().min(1).max(300).nullish();
const powerConfig = z.looseObject({ stat_rate: id, stat_rate_inverted: id, stat_rate_from: id, stat_rate_to: id });
const power = { stat_rate: id, power_config: powerConfig.nullish() };
const source = z.looseObject({
  type: z.string(),
  stat_energy_from: id,
  stat_energy_to: id,
  stat_soc: id,
  /** Usable capacity of a battery, kWh. */
  capacity: z.number().nullish(),
  ...power,
  flow_from: z.array(z.looseObject({ stat_energy_from: id })).nullish(),
  flow_to: z.array(z.looseObject({ stat_energy_to: id })).nullish(),
  power: z.array(z.looseObject(power)).nullish(),
});
const preferences = z.looseObject({ energy_sources: z.array(source).max(100) });
type SourceOfEnergy = z.output<typeof source>;
type Term = TermOf<'home-assistant'>;

const WHERE = 'Settings → Dashboards → Energy in Home Assistant';

const POWER_OF = { grid: 'grid-power', solar: 'pv-power', battery: 'battery-power', home: 'load-power' } as const;
const NOT_ELECTRIC: readonly string[] = ['gas', 'water'];

/** @returns undefined for anything but a reply to `energy/get_prefs` */
export function readDashboard(answer: unknown): Dashboard | undefined {
  const parsed = preferences.safeParse(answer);
  if (!parsed.success) return undefined;
  const sources = parsed.data.energy_sources;
  const found = new Map<Quantity, readonly Term[]>();
  const notes = new Set<string>();
  const add = (quantity: Quantity, candidates: readonly Term[]): void => {
    for (const term of candidates) {
      const known = found.get(quantity) ?? [];
      // `tibber:consumption` and the like are imported statistics, not entities.
      if (term.entity.includes(':')) notes.add(`${term.entity} is a statistic of a service and has no current value.`);
      // The same inverter sensor may be listed for several solar arrays or batteries, so count it once.
      else if (!known.some(({ entity }) => entity === term.entity)) found.set(quantity, [...known, term]);
    }
  };
  for (const each of sources) {
    if (!Object.hasOwn(POWER_OF, each.type)) {
      if (!NOT_ELECTRIC.includes(each.type)) notes.add(`Energy sources of the unknown type ${each.type} are not read.`);
      continue;
    }
    const rate = powerTerms(each);
    if (rate.length === 0) for (const note of missingPowerNotes(each, sources)) notes.add(note);
    add(POWER_OF[each.type as keyof typeof POWER_OF], rate);
    if (each.type === 'solar') add('pv-energy', terms(each.stat_energy_from));
    if (each.type === 'grid') {
      add('import-energy', terms(each.stat_energy_from, ...(each.flow_from ?? []).map((f) => f.stat_energy_from)));
      add('export-energy', terms(each.stat_energy_to, ...(each.flow_to ?? []).map((f) => f.stat_energy_to)));
    }
    if (each.type === 'battery') {
      if (each.stat_soc == null)
        notes.add(`The battery has no state of charge sensor: choose one under ${WHERE} (since 2026.6).`);
      add('battery-charge', terms(each.stat_soc));
    }
  }
  for (const kind of ['grid', 'solar'] as const)
    if (!sources.some(({ type }) => type === kind))
      notes.add(`There is no ${kind} under ${WHERE}: ${POWER_OF[kind]} is unknown.`);
  const values = [...found].map(([quantity, of]) => ({
    quantity,
    sign: 1 as const,
    quality: 'measured' as const,
    from: quantity === 'battery-charge' ? meanCharge(of, sources) : quantity === 'pv-power' ? sumOfArrays(of) : sum(of),
  }));
  return { values, notes: [...notes] };
}

function missingPowerNotes({ type }: SourceOfEnergy, sources: readonly SourceOfEnergy[]): readonly string[] {
  // A meter with several tariffs is several grid sources, of which only one has the power sensor.
  if (type === 'home' || (type === 'grid' && sources.some((s) => s.type === 'grid' && powerTerms(s).length > 0)))
    return [];
  const risk = type === 'battery' ? ' Without it, training can drain the battery in mode sun.' : '';
  return [
    `The ${type} source has no power sensor (W): choose one under ${WHERE} (since 2025.12), or use the meter home-assistant-entities.${risk}`,
  ];
}

function powerTerms({ stat_rate, power_config, power: legacy }: SourceOfEnergy): readonly Term[] {
  // With a power_config, stat_rate is a derived sensor that already follows Home Assistant's sign convention.
  if (stat_rate != null) return terms(stat_rate);
  if (power_config != null) return configured(power_config);
  return (legacy ?? []).flatMap(({ stat_rate: rate, power_config: config }) =>
    rate != null ? terms(rate) : config != null ? configured(config) : [],
  );
}

function configured(config: z.output<typeof powerConfig>): readonly Term[] {
  const { stat_rate, stat_rate_inverted, stat_rate_from, stat_rate_to } = config;
  if (stat_rate != null) return terms(stat_rate);
  if (stat_rate_inverted != null) return [{ entity: stat_rate_inverted, scale: -1 }];
  if (stat_rate_from == null || stat_rate_to == null) return [];
  return [{ entity: stat_rate_from }, { entity: stat_rate_to, scale: -1 }];
}

const terms = (...entities: readonly (string | null | undefined)[]): readonly Term[] =>
  entities.filter((entity) => entity != null).map((entity) => ({ entity }));

const sum = (of: readonly Term[]): Expression<Term> => (of.length === 1 ? of[0]! : { sum: of });

/** An inverter that has shut down is `unavailable` while the others still produce. If all are, the power is unknown. */
const sumOfArrays = (of: readonly Term[]): Expression<Term> =>
  of.length === 1 ? of[0]! : { sum: of.map((term) => ({ ...term, optional: true })) };

/** Weighted by capacity if the settings give it in kWh for every battery; otherwise all batteries count equally. */
function meanCharge(of: readonly Term[], sources: readonly SourceOfEnergy[]): Expression<Term> {
  const capacities = of.map(({ entity }) => sources.find(({ stat_soc }) => stat_soc === entity)?.capacity ?? 0);
  const weights = capacities.every((kWh) => kWh > 0) ? capacities : capacities.map(() => 1);
  const total = weights.reduce((a, b) => a + b, 0);
  return sum(of.map((term, i) => ({ ...term, scale: weights[i]! / total })));
}
