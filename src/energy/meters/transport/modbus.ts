import { HelioError } from '../../../util/errors.ts';
import { numberOf } from '../template/evaluate.ts';
import { decodeRegisters, REGISTER_TYPES } from '../template/registers.ts';
import type { TemplateOf, TermOf } from '../template/schema.ts';
import { ModbusClient } from './modbus-client.ts';
import { SunSpecDevice } from './sunspec-device.ts';
import type { Transport } from './transport.ts';

type Template = TemplateOf<'modbus'>;

/** Meters at one address share a connection: many inverters, such as SolarEdge's and Huawei's, accept only one. */
const connections = new Map<string, { readonly client: ModbusClient; readonly users: Set<Template> }>();
const addressOf = ({ host, port }: Template): string => `${host}:${port}`;

function acquire(template: Template): ModbusClient {
  const { name, host, port, timeoutS, connectDelayS = 0, requestDelayS = 0 } = template;
  const pacing = { connectDelayMs: connectDelayS * 1_000, requestDelayMs: requestDelayS * 1_000 };
  const connection = connections.get(addressOf(template)) ?? {
    client: new ModbusClient(name, host, Number(port), timeoutS * 1_000, pacing),
    users: new Set(),
  };
  connections.set(addressOf(template), connection);
  connection.users.add(template);
  return connection.client;
}

function release(template: Template): void {
  const connection = connections.get(addressOf(template));
  if (connection?.users.delete(template) !== true || connection.users.size > 0) return;
  connection.client.close();
  connections.delete(addressOf(template));
}

/** A device that speaks Modbus TCP: single registers, or points of SunSpec models. */
export function openModbus(template: Template): Transport<TermOf<'modbus'>> {
  const { name } = template;
  const unit = Number(template.unit);
  const sunspec = new SunSpecDevice(name, (address, count) => acquire(template).read(unit, 'holding', address, count));
  return {
    get notes() {
      return sunspec.notes;
    },
    async poll() {
      sunspec.beginPoll();
      // Read each register once per poll, so that it has the same value as a condition and as a measurement.
      const registers = new Map<string, Promise<readonly number[]>>();
      return async (term) => {
        try {
          if (!('register' in term)) return await sunspec.value(term);
          const { register, kind, type } = term;
          const key = `${kind} ${register} ${type}`;
          const words = registers.get(key) ?? acquire(template).read(unit, kind, register, REGISTER_TYPES[type].words);
          registers.set(key, words);
          const value = decodeRegisters(await words, type, {
            noneBits: term.noneBits === true,
            lowWordFirst: term.lowWordFirst === true,
          });
          return numberOf(value === term.noneValue ? null : value, term, name, `register ${register}`);
        } catch (error) {
          if (!(error instanceof HelioError) || error.code !== 'HELIO-6102') sunspec.forgetModels();
          throw error;
        }
      };
    },
    async close() {
      release(template);
    },
  };
}
