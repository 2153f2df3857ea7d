/** A mock of the Hub's upload routes (repos/create, preupload, commit, tree) and the Git LFS batch API. */
import { createHash } from 'node:crypto';
import { createServer } from 'node:http';
import { buffer } from 'node:stream/consumers';

export const hub = { visibility: undefined, files: new Map(), blobs: new Map(), puts: 0, fails: undefined };

export const ROUTES = {
  'GET /api/models/ada/tiny': () => (hub.visibility === undefined ? 404 : {}),
  'GET /api/models/ada/tiny/tree/main': () => [...hub.files.keys()].map((path) => ({ type: 'file', path })),
  'POST /api/repos/create'(body) {
    const { organization, name, type, visibility } = JSON.parse(body);
    if (`${type} ${organization}/${name}` !== 'model ada/tiny') return 403;
    hub.visibility = visibility;
    return { url: `${endpoint()}/ada/tiny`, id: '1' };
  },
  'POST /api/models/ada/tiny/preupload/main': (body) => ({
    files: JSON.parse(body).files.map(({ path }) => ({
      path,
      uploadMode: /\.(safetensors|gguf|onnx)$/.test(path) ? 'lfs' : 'regular',
    })),
  }),
  'POST /ada/tiny.git/info/lfs/objects/batch': (body) => ({
    transfer: 'basic',
    objects: JSON.parse(body).objects.map(({ oid, size }) =>
      hub.blobs.has(oid) ? { oid, size } : { oid, size, actions: { upload: { href: `${endpoint()}/lfs?sig=secret` } } },
    ),
  }),
  'PUT /lfs'(body) {
    hub.puts++;
    hub.blobs.set(createHash('sha256').update(body).digest('hex'), body);
    return {};
  },
  'POST /api/models/ada/tiny/commit/main'(body) {
    for (const { key, value } of String(body).split('\n').map(JSON.parse)) {
      if (key === 'file') hub.files.set(value.path, Buffer.from(value.content, 'base64'));
      if (key === 'lfsFile') hub.files.set(value.path, hub.blobs.get(value.oid));
      if (key === 'deletedFile') hub.files.delete(value.path);
    }
    return { commitOid: 'a'.repeat(40), commitUrl: endpoint() };
  },
};
export const server = createServer(async (request, response) => {
  const route = `${request.method} ${request.url.split('?')[0]}`;
  const body = await buffer(request);
  const isKnown = route === 'PUT /lfs' || request.headers.authorization === 'Bearer hf_right';
  const answer = !isKnown ? 401 : hub.fails?.test(route) ? 503 : (ROUTES[route]?.(body) ?? 404);
  response.writeHead(typeof answer === 'number' ? answer : (answer.status ?? 200), {
    'content-type': 'application/json',
  });
  response.end(JSON.stringify(typeof answer === 'number' ? { error: `status ${answer}` } : answer));
});
export const endpoint = () => `http://127.0.0.1:${server.address().port}`;

export const resetHub = () =>
  Object.assign(hub, { visibility: undefined, files: new Map(), blobs: new Map(), puts: 0, fails: undefined });
