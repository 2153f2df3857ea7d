import { expect, it } from 'vitest';
import { newIdentity } from '../../../src/exchange/protocol/identity.ts';
import { regionOf } from '../../../src/exchange/protocol/location.ts';
import { islandMessageSchema, parseMessage } from '../../../src/exchange/protocol/messages.ts';
import { CAPABILITIES, OLDEST_PROTOCOL, PROTOCOL_VERSION } from '../../../src/exchange/protocol/versions.ts';

const hello = async (place: unknown) => {
  const { publicKey, sign } = await newIdentity();
  const said = {
    kind: 'hello',
    protocol: PROTOCOL_VERSION,
    oldest: OLDEST_PROTOCOL,
    capabilities: CAPABILITIES,
    island: 'attic',
    key: publicKey,
    signature: await sign(''),
    invitation: null,
    software: 'another',
    threads: 1,
    host: 'process',
    evaluates: true,
    place,
    engine: { device: 'cpu', onProcessor: [] },
  };
  return parseMessage(islandMessageSchema, JSON.stringify(said));
};

it('a location is rounded to whole degrees, with its precision', () => {
  expect(regionOf({ latitudeDeg: 47.9959, longitudeDeg: 7.8522 })).toEqual({
    latitudeDeg: 48,
    longitudeDeg: 8,
    withinKm: 111,
  });
});

it.each([[{ latitudeDeg: 900, longitudeDeg: 0, withinKm: 1 }], ['here'], [null]])(
  'an invalid location is dropped from hello: %j',
  async (place) => {
    expect(await hello(place)).toMatchObject({ island: 'attic' });
    expect(await hello(place)).not.toMatchObject({ place: expect.anything() });
  },
);
