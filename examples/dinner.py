import os, signal, vectord

client, worker = vectord.Client(), vectord.Worker("dinners")
memory = client.memory(user_id="ada")

def listen(chat):
    memory.remember(chat)
    print("Step 1 has remembered the conversation.", flush=True)

def suggest(question):
    return f"Step 2 recalls, for your model's prompt:\n{memory.recall(question)}"

@worker.task
def plan_dinner(chat: list, task: vectord.RunningTask) -> str:
    task.step("listen", listen, chat)  # the server stores each finished step
    if task.attempt == 1:
        os.kill(os.getpid(), signal.SIGKILL)  # the crash
    return task.step("suggest", suggest, "Where shall we eat?")

chat = [{"role": "user", "content": "I am vegan, and I love Thai food."},
        {"role": "assistant", "content": "Good to know!"}]
with worker:  # the same key means the same task: change it to start over
    print(client.tasks.result(client.tasks.submit("dinners", chat, idempotency_key="friday")))
