/** Installs LangChain and LiteLLM from PyPI into an environment of their own, for test/real/openai-frameworks.test.ts. */
import { pythonProgram } from './own-environment.mjs';

const { find, main } = pythonProgram('openai-frameworks', ['langchain-openai==1.8.11', 'litellm==1.117.1']);
export const findFrameworksPython = find;

if (import.meta.main ?? process.argv[1] === import.meta.filename) main();
