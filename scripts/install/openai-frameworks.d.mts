/** @returns a Python with LangChain and LiteLLM, if they are installed */
export function findFrameworksPython(): string | undefined;
