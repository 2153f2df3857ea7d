import { execFileSync } from 'node:child_process';
import { readdirSync } from 'node:fs';
import path from 'node:path';
import { hashOfFiles, kept } from './workspace.ts';

export const scriptFile = (name: string): string => path.join(import.meta.dirname, `${name}.py`);

/** The loss of a saved model, by the one script that scores all sides. Identical weights are scored once. */
export async function score(python: string, model: string, data: object): Promise<number> {
  const weights = readdirSync(model).filter((name) => name.endsWith('.safetensors'));
  const files = [scriptFile('score'), scriptFile('records'), ...weights.map((name) => path.join(model, name))];
  const { loss } = await kept('score', [hashOfFiles(files), data], () => {
    const args = [scriptFile('score'), JSON.stringify({ ...data, model })];
    const value = Number.parseFloat(execFileSync(python, args, { encoding: 'utf8', stdio: 'pipe' }));
    if (!Number.isFinite(value)) throw new Error(`The model in ${model} has no finite loss.`);
    return { loss: value };
  });
  return loss;
}
