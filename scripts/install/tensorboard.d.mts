export function findTensorBoardPython(): string | undefined;
