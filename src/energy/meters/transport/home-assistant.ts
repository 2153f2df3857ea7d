import { MissingValue, unusableResponse } from '../core/fault.ts';
import { converted, deviceUnit, QUANTITY_UNITS, unitFits } from '../core/reading.ts';
import { numberOf } from '../template/evaluate.ts';
import type { TemplateOf, TermOf } from '../template/schema.ts';
import { type Dashboard, readDashboard } from './energy-dashboard.ts';
import { HomeAssistantClient } from './home-assistant-client.ts';
import type { Transport } from './transport.ts';

type Template = TemplateOf<'home-assistant'>;

const WH_PER_J = 1 / 3_600;
const WH_PER_CAL = 4.184 * WH_PER_J;

/** The rest of Home Assistant's `UnitOfPower` and `UnitOfEnergy`: its Energy dashboard accepts sensors in all of them. */
const OTHER_UNITS: ReadonlyMap<string, { readonly unit: 'W' | 'Wh'; readonly factor: number }> = new Map([
  ...inUnit('W', { GW: 1e9, TW: 1e12, 'BTU/h': 0.29307107 }),
  ...inUnit('Wh', { mWh: 1e-3, GWh: 1e9, TWh: 1e12 }),
  ...inUnit('Wh', { J: WH_PER_J, kJ: 1e3 * WH_PER_J, MJ: 1e6 * WH_PER_J, GJ: 1e9 * WH_PER_J }),
  ...inUnit('Wh', { cal: WH_PER_CAL, kcal: 1e3 * WH_PER_CAL, Mcal: 1e6 * WH_PER_CAL, Gcal: 1e9 * WH_PER_CAL }),
]);

function inUnit(unit: 'W' | 'Wh', factors: Readonly<Record<string, number>>) {
  return Object.entries(factors).map(([name, factor]) => [name, { unit, factor }] as const);
}

export interface HomeAssistantTransport extends Transport<TermOf<'home-assistant'>> {
  /** The sensors in Home Assistant's Energy settings. Throws HELIO-6102 if there are none. */
  dashboard(): Promise<Dashboard>;
  follow(entities: readonly string[]): void;
}

export function openHomeAssistant(template: Template): HomeAssistantTransport {
  const { name, url, token } = template;
  let entities: readonly string[] = [];
  let client: HomeAssistantClient | undefined;
  let following: readonly string[] | undefined;

  const connected = async (): Promise<HomeAssistantClient> => {
    if (client?.open !== true) {
      following = undefined;
      client = await HomeAssistantClient.open(name, url, token, {
        selfSigned: String(template.selfSigned) === 'true',
        timeoutMs: template.timeoutS * 1_000,
      });
    }
    return client;
  };

  return {
    follow(names) {
      entities = [...new Set(names)];
    },
    async dashboard() {
      const answer = await (await connected()).energyPreferences();
      const dashboard = readDashboard(answer);
      if (dashboard === undefined || dashboard.values.length === 0)
        throw unusableResponse(
          name,
          ['its Energy settings contain no usable sensor', ...(dashboard?.notes ?? [])].join('. ').replace(/\.$/, ''),
          'Configure grid, solar and battery under Settings → Dashboards → Energy, or use the template home-assistant-entities.',
        );
      return dashboard;
    },
    async poll() {
      const current = await connected();
      if (following !== entities) {
        await current.follow(entities);
        following = entities;
      } else await current.ping();
      return async ({ entity, ...words }, { quantity, unit }) => {
        const known = current.stateOf(entity);
        if (known === undefined)
          throw new MissingValue(name, `there is no entity ${entity}`, 'Developer tools → States lists them all.');
        const value = numberOf(known.state, words, name, `the state of ${entity}`);
        if (value === null || words.is !== undefined || unit !== undefined) return value;
        const other = OTHER_UNITS.get(known.unit ?? '');
        if (other?.unit === QUANTITY_UNITS[quantity]) return value * other.factor;
        const own = known.unit === undefined ? undefined : deviceUnit(known.unit);
        if (own === undefined || !unitFits(quantity, own))
          throw unusableResponse(
            name,
            `${entity} is in ${known.unit ?? 'no unit'}, and ${quantity} is in ${QUANTITY_UNITS[quantity]}`,
            'Choose a sensor for this quantity, or set the unit in a custom template.',
          );
        return converted(value, own);
      };
    },
    async close() {
      client?.close();
    },
  };
}
