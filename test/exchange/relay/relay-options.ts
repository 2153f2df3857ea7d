import { newIdentity } from '../../../src/exchange/protocol/identity.ts';
import type { RelayOptions } from '../../../src/exchange/relay/relay.ts';

type Place = Pick<RelayOptions, 'invitation' | 'run' | 'routes' | 'folder'>;

/** Options for a test relay on a free local port. @param said receives its log messages */
export const relayOptions = async (said: string[], place: Place & Partial<RelayOptions>): Promise<RelayOptions> => ({
  name: 'lisbon',
  identity: await newIdentity(),
  software: 'heliotrope 0.0.0',
  patienceS: 1,
  merges: 1,
  cacheBytes: 1e6,
  host: '127.0.0.1',
  port: 0,
  announced: [],
  origins: [],
  tls: {},
  say: (sentence) => said.push(sentence),
  onFault: (error) => said.push(String(error)),
  ...place,
});
