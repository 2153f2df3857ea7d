import { fileURLToPath } from 'node:url';
import { HelioError, loadRunFile } from 'heliotrope';

const config = await loadRunFile(fileURLToPath(import.meta.resolve('heliotrope/examples/table.yaml')));
console.log(`${config.name}: ${config.islands} islands, outer optimizer ${config.outer.optimizer}`);

try {
  await loadRunFile('missing.yaml');
} catch (error) {
  if (!(error instanceof HelioError)) throw error;
  console.log(`${error.code} ${error.what}`);
}
