import { type EvalOptions, evaluateModel, type ModelEvaluation } from '../../run/model/evaluate-model.ts';
import { count, integer } from '../../util/format.ts';
import { collect, whole } from '../common/arguments.ts';
import { type CommandContext, print, printJson, type Registrar, STOP_SIGNALS, tell } from '../common/context.ts';

export function registerEval({ command, finish, context }: Registrar): void {
  command(
    'eval <run>',
    'evaluate a trained model on its held-out data or on other data',
    '  heliotrope eval quickstart\n  heliotrope eval quickstart --data other.txt\n  heliotrope eval irises --data patients.csv',
  )
    .option('--data <path>', "data to evaluate on instead of the run's held-out data; may be repeated", collect)
    .option('--tokens <n>', 'maximum tokens or examples to evaluate', whole(1, 1e9))
    .action(async (run: string, options: EvalOptions) => finish(await evaluate(run, options, context())));
}

export async function evaluate(run: string, options: EvalOptions, context: CommandContext): Promise<number> {
  const result = await evaluateModel(context.runs, run, options, tell, () => {
    // Install the handlers only now: tokenizing blocks the event loop, so they could not have run earlier.
    for (const signal of STOP_SIGNALS) process.once(signal, () => process.exit(130));
  });
  if (context.json) printJson(result);
  else {
    print(summaryLine(result));
    for (const { file, loss, accuracy, tokens } of result.files ?? [])
      print(
        `  ${file}: loss ${loss.toPrecision(4)}${accuracy === undefined ? '' : ` · ${(100 * accuracy).toFixed(2)} % accuracy`} · ${count(tokens, 'example')}`,
      );
  }
  return 0;
}

function summaryLine({ loss, bitsPerCharacter, r2, accuracy = 0, tokens }: ModelEvaluation): string {
  if (bitsPerCharacter !== undefined)
    return `loss ${loss.toFixed(4)} nats per token · perplexity ${Math.exp(loss).toFixed(2)} · ${bitsPerCharacter.toFixed(3)} bits per character · ${integer(tokens)} tokens`;
  if (r2 !== undefined)
    return `mean squared error ${loss.toPrecision(6)} in the target's units · R² ${r2.toFixed(4)} · ${count(tokens, 'example')}`;
  return `loss ${loss.toFixed(4)} nats per example · ${(100 * accuracy).toFixed(2)} % accuracy · ${count(tokens, 'example')}`;
}
