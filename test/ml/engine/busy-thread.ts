/** A thread that is in ONNX Runtime nearly all the time. */
import { Graph } from '../../../src/ml/engine/graph.ts';
import { nodeRuntime } from '../../../src/ml/engine/node-runtime.ts';
import { floatTensor } from '../../../src/ml/engine/session.ts';
import { answerCalls, notify } from '../../../src/util/remote-calls.ts';
import { callerPort } from '../../../src/util/threads.ts';

const shape = [400, 400];
const graph = new Graph();
const x = graph.input('x', 'float32', shape);
let product = x;
for (let i = 0; i < 20; i++) product = graph.one('MatMul', [product, x]);
graph.output('y', product);

const port = callerPort();
const compile = () => nodeRuntime().compile(graph, 'products', { threads: 1 });
const calls = {
  async compile() {
    for (;;) {
      await (await compile()).release();
      notify(port, 'busy');
    }
  },
  async run() {
    const session = await compile();
    for (;;) {
      await session.run({ x: floatTensor(new Float32Array(400 * 400), shape) });
      notify(port, 'busy');
    }
  },
};
answerCalls(port, calls, () => []);
