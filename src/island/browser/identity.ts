import { base64url, type Identity } from '../../exchange/protocol/identity.ts';

/** The browser island's signing key: in IndexedDB, and not extractable by scripts. A private window gets a new one. */

const DATABASE = 'heliotrope';
const KEYS = 'keys';
const NAME = 'island';

export async function loadBrowserIdentity(): Promise<Identity> {
  const database = await openDatabase().catch(() => undefined);
  const stored = database === undefined ? undefined : await read(database).catch(() => undefined);
  const keys = stored ?? ((await crypto.subtle.generateKey('Ed25519', false, ['sign', 'verify'])) as CryptoKeyPair);
  if (database !== undefined && stored === undefined) await write(database, keys).catch(() => {});
  database?.close();
  return identityOf(keys);
}

async function identityOf({ publicKey, privateKey }: CryptoKeyPair): Promise<Identity> {
  return {
    publicKey: base64url(new Uint8Array(await crypto.subtle.exportKey('raw', publicKey))),
    sign: async (text) =>
      base64url(new Uint8Array(await crypto.subtle.sign('Ed25519', privateKey, new TextEncoder().encode(text)))),
  };
}

const resultOf = <T>(request: IDBRequest<T>): Promise<T> =>
  new Promise((resolve, reject) => {
    request.onsuccess = () => resolve(request.result);
    request.onerror = () => reject(request.error);
  });

function openDatabase(): Promise<IDBDatabase> {
  const request = indexedDB.open(DATABASE, 1);
  request.onupgradeneeded = () => request.result.createObjectStore(KEYS);
  return resultOf(request);
}

const read = (database: IDBDatabase): Promise<CryptoKeyPair | undefined> =>
  resultOf(database.transaction(KEYS).objectStore(KEYS).get(NAME));

const write = (database: IDBDatabase, keys: CryptoKeyPair): Promise<unknown> =>
  resultOf(database.transaction(KEYS, 'readwrite').objectStore(KEYS).put(keys, NAME));
