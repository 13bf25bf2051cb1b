"""Gives the research agent a question, asks you to approve its findings, and prints its answer."""

import argparse
import sys
import time

import vectord

POLL_SECONDS = 0.2


def approve(client: vectord.Client, task_id: str, unasked: bool) -> None:
    """Waits for the agent's question and answers it. Returns early if the task ends without one."""
    while (task := client.tasks.get(task_id)).status != "input_required":
        if task.status in ("completed", "failed", "cancelled"):
            return
        time.sleep(POLL_SECONDS)
    question = task.questions[0].question
    for finding in question["findings"]:
        print(f"{finding['source']}: {finding['notes']}\n")
    approved = unasked or input(f"{question['text']} [y/N] ").strip().lower() in ("y", "yes")
    client.tasks.answer(task_id, "yes" if approved else "no", attempt=task.attempt)


def show_answer(client: vectord.Client, task_id: str) -> None:
    print("Answer:")
    for event in client.tasks.stream(task_id):
        if event.type == "chunk":
            print(event.chunk, end="", flush=True)
        elif event.type == "attempt":
            print("\n\nThe agent was interrupted, and starts its answer again:")
    print()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("question")
    parser.add_argument("--user", default="me", help="whose memories the agent uses")
    parser.add_argument("--yes", action="store_true", help="approve without being asked")
    options = parser.parse_args()
    with vectord.Client() as client:
        request = {"question": options.question, "user": options.user}
        task_id = client.tasks.submit("research", request, type="research")
        print(f"Run {task_id}\n")
        try:
            approve(client, task_id, options.yes)
            if client.tasks.get(task_id).status != "failed":
                show_answer(client, task_id)
            client.tasks.result(task_id)
        except (vectord.TaskFailed, vectord.TaskCancelled) as error:
            sys.exit(f"No answer: {error}")
        except (KeyboardInterrupt, EOFError):
            client.runs.cancel(task_id)
            sys.exit("\nCancelled.")


if __name__ == "__main__":
    main()
